// Package fanout runs a command on many machines. It reads the flags that select machines,
// finds them, works on several at the same time, and prints a result for each and a summary.
//
// These rules hold for every command that uses it:
//   - Every selected machine has exactly one result.
//   - --parallel limits how many machines the command works on at the same time. This also
//     limits the number of processes and connections.
//   - After --max-failed failures or an interrupt, the command does not start on further
//     machines and reports them as not begun. It finishes the work that it has started, because
//     an update must not stop halfway.
//   - Results are sorted by name and ID, with web-2 before web-10. With --jsonl, they are printed as soon as they
//     exist.
//   - Relayed machines start last, so that the others never wait for a check-in. Text results then appear as they arrive.
//   - At most one long line of output per machine is kept in memory, except with --group. If the output is read
//     slowly, the work on the machines waits.
//
// If the argument names a single machine, there is no list of results: the command prints the
// document of that machine and returns its error.
//
// A selection must have known keys, and must not be empty if the command acts or waits. Only --strict=false waives that.
//
// Strict mode is implemented here, so that no command needs a branch for it. JSON is then always a list of results, with
// output as strings. If only time limits have failed, the exit code is fault.NotYet.
//
// The package uses planes and links. It does not know how to connect to a machine, or what a
// command does there.
package fanout

import (
	"context"
	"errors"
	"io"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/lookup"
)

// DefaultParallel is the default value for --parallel.
const DefaultParallel = 16

// CommandSpec describes how a person selects machines for a command, and how the command runs on them.
type CommandSpec struct {
	// DryRunVerb is the verb that a dry run prints, such as "stop".
	DryRunVerb string
	// ReadOnly means that the command changes nothing.
	ReadOnly bool
	// NeedsMatch means that the command fails if no machine is selected. A command that acts or waits sets it, unlike
	// one that lists machines or converges on a state.
	NeedsMatch bool
	// AllByDefault selects all machines if the command line selects none.
	AllByDefault bool
	// SelectsQuarantined lets selectors, patterns and --all match the machines that a stolen key added.
	SelectsQuarantined bool
	// IsTrailingArg, if set, reports whether an argument ends the machines. It and the further arguments go to
	// Selection.TrailingArgs.
	IsTrailingArg func(arg string) bool
	// NeedsSSHLink means that the command needs a link to the machine.
	NeedsSSHLink bool
	// NoOfflineSelection means that the command must miss no machine, so it does not select from the links while the plane is down.
	NoOfflineSelection bool
	// LoginOptional means that the command selects from the links if the login has expired.
	LoginOptional bool
	// RelaysSmallSelection means that in a terminal, the command reaches a small selection exactly as it reaches one machine.
	RelaysSmallSelection bool
	// Destructive means that the command cannot be undone. Names and IDs must then be given in full, and using
	// a selector requires --yes.
	Destructive bool
	// StartsAllAtOnce marks a command that spends most of its time waiting. Such a command starts on all machines at
	// once, and cancels its running work after --max-failed failures.
	StartsAllAtOnce bool
	// WaitsForMachines marks a command that waits for machines which can be away. Its exit code is fault.NotYet, and not
	// fault.Partial, if nothing has failed but the wait.
	WaitsForMachines bool
	// PacedByPlane means that the plane decides when each machine begins. The command then declares --parallel and --max-failed
	// itself, and RunEach applies neither. A paced command must set StartsAllAtOnce.
	PacedByPlane bool
	// StreamsOutput means that the output of a machine is printed as it arrives.
	StreamsOutput bool
	// OutputIsFinite means that the output of a command that streams comes to an end, so that fleet shows for whom it waits.
	OutputIsFinite bool
	// SummaryPrefix, if not empty, starts the summary. It says what succeeded or failed, where that is not obvious.
	SummaryPrefix string
	// HandlesDryRun means that the command implements --dry-run itself. RunEach and RunEachHost then call the MachineFunc in a
	// dry run too, and that function must not change anything.
	HandlesDryRun bool
	// IsNotAttemptedError, if set, reports whether an error means that the work was not tried on a machine. The machine is
	// reported as failed, but is not a canary, and does not count toward --max-failed.
	IsNotAttemptedError func(error) bool
	// FailureExitCode, if not 0, replaces the exit code of failures, as in command.Command.
	FailureExitCode int
	// QueuesTeamChanges means that the work queues changes for the team, which are signed when the command ends. A reader that
	// closes the output, as head(1) does, then stops the work without killing the command.
	QueuesTeamChanges bool
	// IgnoresClosedOutput, with QueuesTeamChanges, continues the work on all machines after the output is closed.
	IgnoresClosedOutput bool
	// Quiet makes RunEachHost print only failures, unless the user asked for JSON.
	Quiet bool
}

// MachineCall holds a command's state for a single machine. If several machines are selected, each line written
// through the embedded Call is prefixed with the machine's name.
type MachineCall struct {
	lookup.Machine
	*factory.Call
	// RawOut and RawErr receive the machine's output. They do not escape control characters.
	RawOut, RawErr io.Writer
	// ExitCause takes the reason for an Outcome.ExitCode other than 0, so that machines with the same reason share one message.
	// If it is nil, nothing gathers messages, and the command prints the reason itself.
	ExitCause *ExitCause
	// LostOutputBytes counts the gaps in an order's output. The goroutine that writes to RawOut and RawErr adds to it.
	LostOutputBytes int64
	// StdoutBytes likewise counts an order's standard output. StdoutComplete means that the machine has confirmed that count.
	StdoutBytes    int64
	StdoutComplete bool
}

// ExitCause explains an exit code.
type ExitCause struct {
	Message, Hint string
}

// NewMachineCall returns the per-machine state for a command that runs on only one machine.
func NewMachineCall(c *factory.Call, m lookup.Machine) *MachineCall {
	return &MachineCall{Machine: m, Call: c, RawOut: c.Stdout.Raw(), RawErr: c.Stderr.Raw()}
}

// Outcome is the result of the work on one machine.
type Outcome struct {
	JSONDocument any    // what --json prints for one machine
	Description  string // the result as text, such as "stopped"
	// ExitCode is the exit code of a remote command. A non-zero value marks the result as failed.
	ExitCode int
	// JSONStatus is the "status" field of the JSON result. Only some commands set it.
	JSONStatus string
	// Changed is the "changed" field of the JSON result. Commands that converge on a state set it.
	Changed *bool
	// Changes is the "changes" field of the JSON result.
	Changes []wire.FieldChange
	// OutputMissing is the "output_missing" field of the JSON result.
	OutputMissing *wire.MissingOutput
	// DiscoveredMachine identifies the machine if its ID only became known during the command, as in an install.
	DiscoveredMachine *lookup.Machine
	// UnsafeToRepeat leaves a failed machine out of the suggested retry, because a second run could run beside the first.
	UnsafeToRepeat bool
	// NotAttempted marks a success for which the work was skipped, so that the machine is not a canary.
	NotAttempted bool
	// AlreadyPrinted means that the MachineFunc has already printed the result.
	AlreadyPrinted bool
	// PrintText prints the result of a single machine as text. If it is nil, fleet prints the name and Description on
	// standard error.
	PrintText func(c *command.Call) error
}

// MachineFunc performs the command on one machine.
type MachineFunc func(ctx context.Context, o *MachineCall) (Outcome, error)

// OutcomeFromExitError converts the result of a command that has printed its output, including its exit code, to a
// fanout.Outcome.
func OutcomeFromExitError(err error) (Outcome, error) {
	if exit, ok := errors.AsType[*command.SilentExit](err); ok {
		return Outcome{ExitCode: exit.Status, AlreadyPrinted: true}, nil
	}
	return Outcome{AlreadyPrinted: true}, err
}

// TextOutcome returns an outcome that is printed in the same form for one machine as for many.
func TextOutcome(o *MachineCall, description string) Outcome {
	return Outcome{Description: description, PrintText: func(c *command.Call) error {
		_, err := c.Stdout.Printf("%s  %s\n", o.DisplayName(), description)
		return err
	}}
}
