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
// # Words in the code
//
// The code uses the terms of docs/reference/glossary.md, and these, which a route, command or format fixes:
//
//   - address: in stored data, a machine's encryption key and audience.
//   - basis: the facts, such as labels, that a release's order was signed for.
//   - carrier: on a workstation, what distributes the team's directory: the depot or git. On a machine, the process
//     that runs an order's steps (`agentd/orderrun`).
//   - check: a check-in, in `/v1/check` and its documents. Elsewhere it is a health check, or validation.
//   - material: the shared settings: gate token, URL and roots.
//   - pass: the secret that lets a member read from the depot.
//   - person: a user.
//   - place: where the two ends of a relayed connection meet at the depot.
//   - recall: the plane asks a machine about an order whose outcome the plane has lost.
//   - receipt: the plane's proof of how far its audit log had come, which reveals a rollback. `LogReceipt` and
//     `StopReceipt` are plain acknowledgments.
//   - revision: one signed change to a release, such as a publication, promotion or rollback.
//   - room: in the depot's route and signature namespace, a reservation of space for one batch.
//   - sealed: encrypted.
//   - shelf: the part of the depot that holds a team's releases and records.
//   - slot: the depot's objects for one order's output or one upload.
//   - ticket: what the submitter and the machine remember of an order, so that its result can be proved.
//   - told: in stored data, what a machine last reported.
//   - vouch: a key vouches for a change if its signature counts as its owner's consent.
//   - witness: a machine or workstation whose state shows what a restored server has lost.
//
// # Adding a field that a machine reports
//
//  1. core/protocol/wire/checkin.go: the field in CheckBody, which the machine sends.
//  2. core/protocol/wire/machine.go: the field in MachineAgent, which is stored and shown to users.
//  3. agentd/agent/checkin.go: the value in checkInBody. Read it from memory, because check-ins must never block (R17).
//  4. planed/machine/checkin.go: copy it in copyReport, with SanitizeShortText, which limits the length and removes
//     network addresses. Increment bodyFormat above it.
//  5. Write the golden files, the OpenAPI document and the shapes, and check the difference: go test ./core/protocol/wire
//     ./planed/api -update && go test -tags lint ./contrib/test/catalog -run Shapes -update.
//  6. To show it without --json: describeAgent in core/cli/machine/show.go.
//
// # Adding a flag of fleet run that reaches the agent
//
//  1. core/protocol/wire/order.go: the field in Order, with omitempty, because released agents reject unknown fields.
//  2. core/protocol/wire/level.go: a new level.
//  3. core/workstation/batch/orderspec/work.go: the field in Work, and its copy in Work.BaseOrder.
//  4. core/workstation/batch/older.go: skip the agents below that level.
//  5. core/workstation/batch/args.go: the flag in runFlagsOf, so that colleagues see it in the batch's record.
//  6. core/protocol/orderformat/limits.go: a case in optionBarredToLimitedKey, unless a limited key may use the flag.
//  7. core/cli/order/flags.go: the flag, and its copy in buildJob.
//  8. agentd/agent/ordersessions.go: its effect, in startCommandSession.
//  9. Write the golden files and the shapes, as for a field above.
//
// The package imports only the standard library, and avoids the packages that open sockets to keep the helper
// binaries small.
package wire
