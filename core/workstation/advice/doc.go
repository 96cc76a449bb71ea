// Package advice turns problems into the steps that fix them. fleet prints the result as its overview.
//
// The invariant: every item has a step that resolves it. A step's command works as printed for the caller, and needs no
// SSH unless the machine has a link. If the caller cannot run it, the step says who can. Steps are ordered from harmless
// to destructive, and a destructive step says what is lost. No step relies on a copy of the team directory that is known
// to be out of date.
//
// Names come from the plane, which is not trusted, so they are validated and quoted, and cannot become a flag or a
// pattern. A fix that a machine suggests is shown only as text, attributed to that machine.
//
// The package does no I/O: it takes values and returns values.
//
// # The advice in JSON
//
// fleet overview --json lists the problems in attention, each with a kind and steps. A step's effect is look, mend,
// accept (end the alert without a fix) or remove (give up what destroys names). fleet help schema fleet.overview/v1
// lists the fields.
package advice
