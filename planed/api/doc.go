// Package api is the HTTP interface of the plane. One table lists the routes and who is allowed to
// call them. One place authenticates and limits requests, and one place turns errors into answers.
// Checks are nearly all of the traffic, so check.go avoids all unnecessary work.
//
// The caller is identified by the presented secret or certificate, never by the content of a request (R13).
// Only a person's session can admit or delete machines and add people or tokens (R8): the table has no other
// route for that. Nothing here stores or logs a network address, or uses one as a metric label (R18). The login
// limiter uses only a keyed hash of the address.
//
// The package must not know how the store keeps its data, and must not use
// commands, files or sockets.
package api
