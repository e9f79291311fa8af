#!/bin/sh
# Cargo's RUSTC_WORKSPACE_WRAPPER. Unlike RUSTFLAGS, it leaves the dependencies as they are.
exec "$@" --cfg redismutex_other_unix
