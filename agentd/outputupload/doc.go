// Package outputupload copies the output of orders from their sessions to a depot, and then the files to fetch.
//
// # Invariants
//
//  1. An upload changes nothing else. It reads the session's files, and shares no lock and no connection with the check-ins
//     or with the runner of orders. The command never waits for it.
//  2. All state of an upload is its Checkpoint, a file in the session's directory. The file exists before the command starts,
//     and is removed when the depot has the last object, or when the upload can never succeed.
//  3. The checkpoint names the range of the next object before the first attempt to send it. After a crash or a lost
//     answer, the same number is therefore sent with the same range (see package depot). The encrypted object of a slow
//     upload, or of one that is ahead of the checkpoint, is kept beside it, but only so that it can continue at the byte.
//
// If the checkpoint cannot be saved, the upload continues from memory. A crash can then make the reader miss some output,
// and the reader says so.
//
// The package must know neither the plane nor how sessions are created.
package outputupload
