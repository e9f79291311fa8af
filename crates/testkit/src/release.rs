//! The releases whose Lua scripts are recorded in `compat/`, and the assembler of those scripts.
//!
//! The assembler shares no code with the core's, so that a change there cannot alter a record.

use std::path::Path;

/// The placeholders in the recorded scripts, and their values.
const CONSTANTS: [(&str, &str); 3] = [
    ("$FENCE_RETENTION_MS", "600000"),
    ("$QUEUE_ENTRY", "^(%d+) (%d+) (%d+) (%S+) (%d+) "),
    ("$GRANT_RECORD", "^(%d+) (%d+) "),
];

/// A released version, named after its commit. The oldest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    /// Only the scripts that acquire and release are recorded.
    V91ccbe9,
    /// The first release with the failover pause. It takes no lease above `longest_lease`.
    Vdbbe4cf,
    /// The first release with shares, single flight and the proof of a lossless failover.
    V1fc203ca,
    /// 2.1.0, the first release with block times in the queue, invalidation and byte counts.
    V0588b954,
    /// 2.2.0, the first release with a bookmark in the queue.
    V835ba92d,
    /// 2.3.0, the first release with marks in the lineage record and a shared retry delay.
    Vb67c6348,
}

impl Release {
    pub const ALL: [Self; 6] = [
        Self::V91ccbe9,
        Self::Vdbbe4cf,
        Self::V1fc203ca,
        Self::V0588b954,
        Self::V835ba92d,
        Self::Vb67c6348,
    ];

    /// `first` and all later releases. Prints each, so that a failure shows which one it was.
    pub fn since(first: Self) -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(move |it| *it >= first).inspect(|it| println!("{it:?}"))
    }

    /// The folder of the scripts, from the root of the workspace.
    pub fn folder(self) -> String {
        format!("compat/{}/lua", &format!("{self:?}")[1..])
    }

    /// The code of a script such as `share/acquire.lua`, with or without its failover check.
    pub fn script(self, name: &str, has_gate: bool) -> String {
        if self == Self::V91ccbe9 {
            let parts = [name, "common.lua", &name.replace(".lua", "_queued.lua")];
            return parts.map(|part| self.file(part)).concat();
        }
        let source = self.expand(name, has_gate, 0, &mut Vec::new());
        CONSTANTS.iter().fold(source, |source, (name, value)| source.replace(name, value))
    }

    /// `scope` has the visible parts, each with the indentation of its block.
    fn expand(
        self,
        name: &str,
        has_gate: bool,
        indent: usize,
        scope: &mut Vec<(usize, String)>,
    ) -> String {
        // Before 2.3.0 a part has statements, so it is pasted wherever it is named. Since then it
        // only has definitions, and is left out where those are visible.
        let parts_define = self >= Self::Vb67c6348;
        let text = match name {
            "gate.lua" if !has_gate && parts_define => self.file("no_gate.lua"),
            "gate.lua" if !has_gate => String::new(),
            _ => self.file(name),
        };
        let mut source = String::new();
        for line in text.lines().filter(|line| !line.is_empty()) {
            let code = line.trim_start();
            let indent = indent + line.len() - code.len();
            scope.retain(|(block, _)| *block <= indent);
            if let Some(part) = code.strip_prefix("--#include ") {
                if !parts_define || scope.iter().all(|(_, visible)| visible != part) {
                    scope.push((indent, part.to_owned()));
                    source += &self.expand(part, has_gate, indent, scope);
                }
            } else if let Some(script) = code.strip_prefix("--#script ") {
                source += &self.expand(script, has_gate, 0, &mut Vec::new());
            } else if !code.starts_with("--") {
                source.extend([line, "\n"]);
            } else {
                assert!(!code.starts_with("--#"), "{name} of {self:?} needs a rule for {code}");
            }
        }
        source
    }

    fn file(self, name: &str) -> String {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(self.folder());
        let read = |kind| std::fs::read_to_string(folder.join(kind).join(name)).ok();
        // An `--#include` line names the parts of shares and flights without their folder.
        let text = ["", "share", "flight"].into_iter().find_map(read);
        text.unwrap_or_else(|| panic!("{self:?} has no {name}"))
    }
}
