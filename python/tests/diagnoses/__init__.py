"""The table of diagnoses: what the tools say of a set-up is true.

A scene builds a set-up of the manual, and changes one thing.

`play` plays one of the `scenes` on one of the `sites`. `slow/settings_table.py` plays them all.

The set-ups are one server, a quorum, a primary with replicas behind one address, three Sentinels
with one to three replicas, a cluster of one shard with two replicas, and one of three shards
without. One server, one address, Sentinel and the cluster are also tried with a URL that has no
parameters.

- Complete: `doctor` reports the broken requirement and no other. If only a replica or a Sentinel
  breaks it, `doctor` names that server. A healthy set-up has no problem, and takes at most three
  lines on a terminal. Behind one address with replicas, a plain URL gets one row more, which names
  the second holder that remains.
- Graded: In each run, the kind of a row decides its level, and the worst kind the exit code. In
  the scenes whose replicas die one by one, no loss makes the worst kind milder.
- Agreeing: A Python client tries a free lock at each shard, before and after the tools run. If it
  is refused, `doctor`, `pause --prove` and `ls` name an obstacle, and the exporter's gauges meet
  the condition of an alert. Otherwise none of them does, and `run` gets a lock.
- Curable: Each command that `doctor` prints is pasted into a shell. It must be accepted, remove its
  warning, and add no risk of two holders. The scene then follows advice that has no command, such
  as starting a replica, and no problem may remain.
- Harmless: A set-up that has granted locks still grants them after each cure. A new
  `acknowledged_by` may begin one pause, which the scene ends. A cure that would stop locks, as at a
  full cache or without replicas, is printed only after the scene's repair.

The states are a full memory, a snapshot that fails, `maxclients`, replicas that are down or apply
no writes, ACLs, unserved slots, an unconfirmed primary, pauses, a stop, dead and hung servers, and
servers with another password. With a hung server, the fastest of up to three runs of `doctor` must
take less than 10 s. Where an ACL denies the lock, the alert may be the warning
`RedismutexExporterRestricted`, because the exporter's denial says nothing of other users. A refused
`WAIT` is a limit, stated in docs/operations/monitoring.md, of `ls` and the exporter, so that scene
judges only `doctor` and `pause`. Replicas that apply no writes are such a limit of `ls` alone.

A scene that breaks a requirement while locks still work asks only `doctor`. A test in the gate
fails if a requirement that clients can see has no scene, or if one for every server has none at a
primary or none at a replica.
"""
