package rotate

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/phrase"
)

// Cron mails whatever a job prints, and ignores its exit code. With --quiet, a rotation therefore prints only its error
// and its warnings.

func quietFlag(into *bool) command.Flag {
	return command.Bool(into, "quiet", "print nothing on success, and one summary on failure; JSON is still printed").Alias("q")
}

// silenceIfQuiet returns a call that drops all text if "quiet" is set.
func silenceIfQuiet(c *factory.Call, quiet bool) *factory.Call {
	if !quiet {
		return c
	}
	silent := *c.Call
	silent.Stderr = command.NewText(io.Discard)
	if !c.WantsJSON() {
		silent.Stdout = command.NewText(io.Discard)
	}
	return factory.CallOf(&silent)
}

// maxSummarized is how many failures a summary describes.
const maxSummarized = 20

// machineOfflineError marks the error of a machine that is just offline or stopped, which --quiet does not report.
type machineOfflineError struct{ error }

func (e machineOfflineError) Unwrap() error { return e.error }

// failureLog collects the errors of a command on many machines. It is safe for concurrent use.
type failureLog struct {
	mu    sync.Mutex
	lines []string
}

// recordFailuresOf returns a function that calls do(), and records its error unless the machine is away.
func (l *failureLog) recordFailuresOf(do fanout.MachineFunc) fanout.MachineFunc {
	return func(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
		outcome, err := do(ctx, one)
		if err != nil && ctx.Err() == nil && !errors.As(err, new(machineOfflineError)) {
			l.mu.Lock()
			defer l.mu.Unlock()
			line := one.DisplayName() + ": " + phrase.Sanitize(err.Error())
			if f := fault.Of(err); f.Code == wire.ConcernClone { // otherwise the summary would not show the fix
				line += "; " + f.Hint
			}
			l.lines = append(l.lines, line)
		}
		return outcome, err
	}
}

// summaryError turns the result of a silenced command on this number of machines into an error that names the failures.
func (l *failureLog) summaryError(err error, machines int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if errors.As(err, new(machineOfflineError)) {
		return &command.SilentExit{Status: fault.NotYet}
	}

	exit, wordless := errors.AsType[*command.SilentExit](err)
	if !wordless {
		return err
	}
	if exit.Status != fault.Partial && len(l.lines) == 0 {
		return err
	}

	slices.Sort(l.lines)
	shown := l.lines[:min(len(l.lines), maxSummarized)]
	return fault.New(exit.Status, "not_rotated", "%d of %d machines have not rotated", len(l.lines), machines).
		WithHint("%s\nrun without --quiet to see the result for each machine", strings.Join(shown, "\n"))
}
