// Package api is the HTTP interface of the plane. One table lists the routes and who is allowed to
// call them. One place authenticates and limits requests, and one place turns errors into answers.
// Check-ins are nearly all of the traffic, so checkin.go avoids all unnecessary work.
//
// The caller is identified by the presented secret or certificate, never by the content of a request (R13).
// Every route that admits or deletes machines, or adds users or tokens, requires a logged-in user (R8).
// Nothing here stores or logs a network address, or uses one as a metric label (R18). The login limiter uses
// only a keyed hash of the address.
//
// # Limits
//
//   - A machine's credit for changed check-ins, rotations, certificates and shared settings covers two minutes of work
//     at the floor, and one rotation every 30 seconds after that (R9).
//   - A machine can upload six logs at once, and then one every 20 seconds.
//   - The plane refuses unknown sessions, tokens and machines before it reads a large body. All bodies that have not
//     arrived completely share 16 MiB of memory. If that is used up, the plane gives up those that arrive the slowest.
//   - One user can use at most a sixteenth of the requests that the plane answers at the same time. All login
//     sessions and tokens of the user count together, and further requests wait. Someone who reads many lists slowly
//     can therefore not stop the check-ins of machines.
//   - A login session or token can make 10,000 changes at once, or four for each machine if that is more. After that,
//     it can make one per second. All login sessions of one key together can make ten times as many at once, and so can
//     all tokens of one user. All keys and tokens of one user together can make twenty times as many at once. A
//     login counts as a change. A long request counts as one more change for each KiB of its body. A login session or
//     token can admit at most 10,000 machines at once, even if the plane has so many machines that other changes have a
//     higher limit.
//
// # Overload
//
// Each process serves 512 machine requests at a time, 1,024 logins and enrollments, and 1,024 requests from users and
// tokens. Further requests get 503 with Retry-After. An overloaded plane cannot tell whose check-ins it rejected, so it
// waits ten times longer before marking a machine absent. /healthz still returns 200, to avoid shifting load onto other
// replicas.
//
// On each listener, 1,024 machines may wait for a TLS handshake, for 5 seconds. The plane closes the others, because a 503
// would require the handshake. It recognizes other clients by ALPN, and does not queue them behind machines. Above 2 ×
// --keep-connections + 4,096 connections it closes the oldest, but spares those of users, up to a sixteenth of the limit.
//
// Pacing counts offline machines too, because they may return.
//
// # Unauthenticated callers
//
// Every invalid credential gets the same response. The plane keeps 4,096 pending join requests, and then drops one from the
// busiest network for each new one, so only an attacker behind the same NAT can push out a machine's request.
//
// The package must not know how the store keeps its data, and must not use
// commands, files or sockets.
//
// # Bulk requests
//
//   - GET /v1/names and /v1/labels return up to 1,000 completions.
//   - POST /v1/resolve returns the machines for up to 10,000 names or IDs. With "signers": true, ?list_above=N keeps
//     those with a later member list.
//   - POST /v1/deletions deletes up to 256 machines by ID, and lists the deleted ones.
//   - POST /v1/batch-lookup returns up to 4,000 batches by submitter and ID.
//
// # Health checks of a load balancer
//
// Configure your load balancer's health checks to offer http/1.1 in the TLS handshake (ALPN), as curl does, so that
// they do not queue behind machines.
package api
