//! The holders of a shared lock, as `inspect.lua` reports them.

use super::Share;
use crate::Fence;
use crate::protocol::Value;
use std::time::Duration;

/// The shares that hold a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shares {
    /// How many shares hold the lock.
    pub count: u64,
    /// The permits in use.
    pub permits: u64,
    /// The smallest limit among the holders; that of [`Share::READER`] if all are readers.
    pub limit: u32,
    /// The first holders, in the order in which their leases end.
    pub holders: Vec<ShareHolder>,
}

/// One holder of a shared lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareHolder {
    /// The owner token.
    pub token: String,
    /// The permits and the limit in the token.
    pub share: Share,
    /// The rest of the lease.
    pub left: Duration,
    /// The fencing token. In a group the server keeps it only beside a label.
    pub fence: Option<Fence>,
    /// The holder's label.
    pub label: String,
}

impl Shares {
    /// The lock whose only holder is `holder`.
    pub(crate) fn sole(holder: ShareHolder) -> Self {
        let Share { permits, limit } = holder.share;
        Self { count: 1, permits: permits.into(), limit, holders: vec![holder] }
    }

    /// Reads `{count, permits, limit, {token, left ms, "<fence> <label>", ...}}`.
    pub(crate) fn parse(value: &Value) -> Option<Self> {
        let [count, permits, limit, holders] = value.list()? else { return None };
        let holder = |fields: &[Value; 3]| {
            let token = String::from_utf8(fields[0].bytes()?.to_vec()).ok()?;
            let record = String::from_utf8_lossy(fields[2].bytes().unwrap_or_default());
            let (fence, label) = record.split_once(' ').unwrap_or_default();
            Some(ShareHolder {
                share: Share::of_token(&token)?,
                token,
                left: Duration::from_millis(fields[1].count()?),
                fence: fence.parse().ok().map(Fence),
                label: label.into(),
            })
        };
        Some(Self {
            count: count.count()?,
            permits: permits.count()?,
            limit: limit.count()?.try_into().ok()?,
            holders: holders.list()?.as_chunks().0.iter().filter_map(holder).collect(),
        })
    }
}
