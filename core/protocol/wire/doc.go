// Package wire holds the JSON documents, HTTP paths, headers and codes that fleet's programs
// exchange: a machine with the plane, a user with the plane, and a user with the agent of a
// machine. agentd and planed never import each other. Both import this package instead.
//
// Newer and older programs understand each other because documents change in only one way: fields
// are added. A field is never renamed, never gets another type and never changes its meaning. A
// reader skips fields that it does not know. Programs convert the documents to types of their own
// when they read JSON, and back when they write it.
//
// These conventions hold for every document, unless a field says otherwise:
//
//   - Schema names the document and its version, as in "fleet.machine/v1". It is
//     left out where the document is part of another one.
//   - The suffix of a field name gives its unit: _s for seconds, _ms for milliseconds, or _bytes.
//   - A time is RFC 3339 in UTC. A null time means that the event has not happened.
//   - A digest is a SHA-256 in lower-case hexadecimal.
//   - A Message, Detail, Hint, Remedy or Error text is for users. Programs
//     compare codes only.
//
// The package imports only the standard library, and avoids the packages that open sockets to keep the helper
// binaries small.
package wire
