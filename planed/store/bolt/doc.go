// Package bolt keeps the store of the plane in one bbolt file. It is for a plane
// that runs as one process. Package kvstore has the transactions and the formats of the records.
//
// # Layout
//
// The file holds all data. A plain check-in is a check-in that changes no row. Memory holds a copy of what a plain
// check-in needs to know about its machine: its digests, its agentd instance ID, the digest of its last body, and
// its open requests. The machines are divided into shards. For a plain check-in, the store locks one shard,
// compares the check-in with this copy, and changes only a sequence number and a time. No lock is held during I/O.
// Presence is computed when someone reads it, so there are no timers.
//
// The times of the last check-ins are in pages of 448 machines, both in memory and in
// the file. Every few seconds, the store writes the changed pages together. 100,000
// machines fill about 230 pages, no matter in which order they check in.
//
// Lists use an index in memory (package index), and searches of the audit log use auditTimeIndex. Open builds both
// from the file. The file contains neither, so an older planed can still safely modify the file.
//
// Approval requests are kept in memory, too. Unauthenticated clients can send any number of them, so the store does not write
// each one immediately, but flushes them together with the check-in times.
//
// All other changes reach the disk before the caller gets a response. One goroutine, the writer, collects
// operations for up to two milliseconds and commits them in one transaction. A thousand machines that change at
// once therefore cost only a few fsyncs.
//
// # Why memory and file agree
//
//   - Only the writer changes rows. An operation reads its rows from the transaction, decides, writes, and
//     leaves a function that updates memory after the commit. A crash before the commit loses only operations
//     that were not answered. After a crash, memory is built from the file again. If a commit fails, memory and
//     file stay as they were.
//   - Between a commit and the update of memory, a plain check-in can still be judged by the previous row. This is
//     harmless, because the committed operation has not been answered yet. R23 only requires that a deleted
//     machine's credential stops working by the time the plane confirms the deletion.
//   - An operation decides before it writes. If it is refused, it has written
//     nothing and does not affect the others in its transaction. If it fails after
//     it wrote something, the transaction is rolled back, and the others run again.
//   - A plain check-in changes only memory: a sequence number and a time.
//
// # The reserve for an export
//
// The file export.reserve holds a third of the audit log's size. After an upgrade or an export that used it, the
// plane creates it once the disk has twice that much free.
//
// # Space for an export
//
// The plane also reserves a third of the audit log's size, for a planed audit export to a .gz file on the same disk.
//
// # Where the reserves work
//
// The plane's and the depot's reserves need Linux, and a file system that preallocates, such as ext4 or XFS. They are
// unreliable on Btrfs and ZFS. With PostgreSQL, the database's disk has no reserve, but a full disk on the plane's
// host blocks no change.
package bolt
