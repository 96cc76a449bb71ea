// Package rotations contains only tests. The main one is seeded, and mixes every kind of rotation with reverted gate token files, clones,
// snapshots, restarts, restores, unannounced rollbacks of the plane and the cron lines of the rotation guide, on both stores.
//
// After each step, it checks two invariants:
//
//  1. Every running machine checks in, or the overview names the true cause. The overview's remedy then brings it back.
//  2. A retired credential, gate token, URL or root is not in use, or the overview says that it is valid again.
//
// The command line, the plane, its restore, and the agent's check-in loop and files are the real ones. They run in one
// bubble of testing/synctest, with TLS over a network in memory. PostgreSQL is a real server, with one replica. A seed
// fixes the steps, but not the order of check-ins.
//
// The test stays within what a plane can know. A restore or a recovery has the audit log, and the backup has every machine. A snapshot
// is at most two rotations old. A copy runs next to its original until the plane suspects it. After a restore has
// lost a URL or root, reinstalling a machine counts as a remedy.
//
// This command runs other seeds, and prints a failing one as a terminal session:
//
//	go test ./contrib/test/model/rotations -run /file -seeds 1-2000 -timeout 0
package rotations
