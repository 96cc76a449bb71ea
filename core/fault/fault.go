// Package fault defines the error that a fleet program reports when it exits. The error has a code for
// programs, a message and a hint for users, and an exit code for scripts. Functions can return any error.
// At the end, the command line calls Of to get an Error.
//
// The package does not know what can fail, or who prints the error.
package fault

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault/remedy"
)

// Exit codes, the same for every command. The help topic exit-codes explains them.
const (
	OK           = 0
	Failure      = 1
	Usage        = 2
	Partial      = 3 // failed for some machines or files, but not for all
	NeedPerson   = 4 // a person must log in or approve
	NotFound     = 5
	HostKey      = 6 // host key unknown or changed
	Unreachable  = 7
	NotYet       = 8 // the wait timed out
	Refused      = 9 // refused or blocked
	Interrupted  = 130
	ExecFailure  = 255 // fleet exec itself failed; ssh has the same exit code
	CodeFailure  = "failure"
	CodeUsage    = "usage"
	CodeCanceled = "interrupted"
)

// Error is an error with a code and an exit code. Hint says what a person can do. It is printed on
// its own line.
type Error struct {
	Code       string
	ExitStatus int
	Msg        string
	Hint       string
	// remedySteps is the source of Hint, or nil if the hint is only text.
	remedySteps []remedy.Step
	Err         error // the cause, for errors.Is and errors.As; Msg already contains its text
}

func (e *Error) Error() string { return e.Msg }
func (e *Error) Unwrap() error { return e.Err }

// New returns an Error. If the format has a %w verb, Err is its argument.
func New(exit int, code, format string, args ...any) *Error {
	wrapped := fmt.Errorf(format, args...)
	return &Error{Code: code, ExitStatus: exit, Msg: wrapped.Error(), Err: errors.Unwrap(wrapped)}
}

// WithHint returns a copy of the error with a hint.
func (e *Error) WithHint(format string, args ...any) *Error {
	c := *e
	c.Hint = fmt.Sprintf(format, args...)
	c.remedySteps = nil
	return &c
}

// WithSteps returns a copy of the error whose hint consists of these steps.
func (e *Error) WithSteps(steps ...remedy.Step) *Error {
	c := *e
	c.Hint = remedy.Hint(steps...)
	c.remedySteps = steps
	return &c
}

// AddSteps returns a copy of the error with more steps at the end of its hint.
func (e *Error) AddSteps(steps ...remedy.Step) *Error {
	return e.WithSteps(append(e.Steps(), steps...)...)
}

// Steps returns a copy of the hint's steps. A hint that is only text gives steps without commands.
func (e *Error) Steps() []remedy.Step {
	if e.remedySteps == nil {
		return remedy.FromText(e.Hint)
	}
	return slices.Clone(e.remedySteps)
}

// SuggestedBy turns text that fleet did not write into a hint that names its author, such as "the plane
// suggests: …". People tend to run suggested commands, so they need to know when another computer made the
// suggestion. The result is a single line. It is "" if text is empty.
func SuggestedBy(who, text string) string {
	text = strings.Join(strings.Fields(text), " ")
	if text == "" {
		return ""
	}
	return who + " suggests: " + text
}

// FillMachineName puts a machine's name, quoted for the shell, in place of the word MACHINE in the commands of a hint.
// A machine writes this word because it may not know its current name.
func FillMachineName(hint, quotedName string) string {
	return strings.ReplaceAll(hint, " MACHINE", " "+quotedName)
}

// ExplainHostPlaceholder says what the word HOST stands for, if a remedy has it.
func ExplainHostPlaceholder(remedy string) string {
	if !strings.Contains(remedy, " HOST") {
		return remedy
	}
	return remedy + " (HOST is the machine's SSH destination)"
}

// Usagef returns a usage error, for invalid flags or arguments.
func Usagef(format string, args ...any) *Error { return New(Usage, CodeUsage, format, args...) }

// ErrSignal is a context's cancellation cause when this process has received a signal. The process is about
// to exit.
var ErrSignal = fmt.Errorf("%w by a signal", context.Canceled)

// ErrReadInterrupted means that a signal ended the wait for a file (see textfile.OpenInterruptible). The reader can notice the
// signal before the command's context is canceled, so this error may be the only sign of it. A caller that skips
// unreadable files must therefore return this error, and one that adds text must wrap it.
var ErrReadInterrupted = fmt.Errorf("%w while reading a file", context.Canceled)

// Of returns the Error in err's chain. If there is none, it returns an Error with
// CodeCanceled for a canceled context, and with CodeFailure for everything else. The
// message is always the whole text of err. Of(nil) returns nil. ErrReadInterrupted
// counts as a canceled context, even if another Error wraps it.
func Of(err error) *Error {
	if err == nil {
		return nil
	}

	e, ok := errors.AsType[*Error](err)
	switch {
	case ok && !errors.Is(err, ErrReadInterrupted):
		c := *e
		c.Msg = err.Error()
		return &c
	case errors.Is(err, context.Canceled):
		return &Error{Code: CodeCanceled, ExitStatus: Interrupted, Msg: "interrupted", Err: err}
	default:
		return &Error{Code: CodeFailure, ExitStatus: Failure, Msg: err.Error(), Err: err}
	}
}
