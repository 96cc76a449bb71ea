// Package planner decides what each machine gets of a release. It reads and writes nothing.
//
// # What a machine gets
//
// A machine should have the latest good version that selects it (rings.go). With that version it gets the latest entry for
// its name or for one of its labels, from the sets that the version may use (entrychoice.go, entrylabels.go). If the version
// has entries and the machine has none, the machine gets no order. A frozen machine keeps its version, if it has one
// (freeze.go). An unconfirmed machine is not selected by its name, and gets no version that has secrets (obstacle.go).
package planner
