// Package advice turns what has gone wrong into the steps that end it. fleet prints the result as its overview.
//
// The invariant: each item has a step that ends it. The command of a step works as printed for the caller, without SSH
// unless the machine has a link, or else the step says who must act. The steps go from harmless to destructive, and a step
// that loses anything says what. No step rests on a copy of the team's directory that is known to be out of date.
//
// Names come from the plane, so commands quote them, and the plane cannot make one a flag or a pattern. A machine's own
// remedy is only text, and names its author.
//
// The package takes values and returns values. It reads and prints nothing.
package advice
