// Package api is the HTTP interface of the plane. One table lists the routes and who is allowed to
// call them. One place authenticates and limits requests, and one place turns errors into answers.
// Checks are nearly all of the traffic, so check.go avoids all unnecessary work.
//
// The caller is identified by the presented secret or certificate, never by the content of a request (R13).
// Every route that admits or deletes machines, or adds people or tokens, requires a logged-in person (R8).
// Nothing here stores or logs a network address, or uses one as a metric label (R18). The login limiter uses
// only a keyed hash of the address.
//
// The package must not know how the store keeps its data, and must not use
// commands, files or sockets.
package api
