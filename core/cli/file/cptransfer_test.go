package file

import (
	"context"
	"errors"
	"io"
	"os/exec"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
)

// fleet gives up on a copy only when it stops making progress. Slow progress is enough to continue.
func TestCopyWithoutProgressGivesUp(t *testing.T) {
	for name, x := range map[string]struct {
		reaches  func(attempt int) int64
		attempts int
	}{
		"compared":  {func(int) int64 { return 1 << 30 }, 1 + minStalledAttempts},
		"new twice": {func(n int) int64 { return min(int64(n), 3) << 30 }, 3 + minStalledAttempts},
		// Only every fourth attempt gets further than any earlier attempt.
		"hardly": {func(n int) int64 {
			if n%4 == 0 && n <= 40 {
				return int64(n)
			}
			return 1
		}, 40 + minStalledAttempts},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				attempts := 0
				copying := &transfer{call: &command.Call{Stderr: command.NewText(io.Discard)}, progressDisplay: &copyProgress{}}

				// Each attempt fails after one minute. x.reaches returns how many bytes it has copied by then.
				_, err := copying.runWithRetries(t.Context(), func(context.Context, bool) (agentclient.CopyOutcome, error) {
					attempts++
					time.Sleep(time.Minute)
					copying.setProgress(0, x.reaches(attempts))
					return agentclient.CopyOutcome{WasAccepted: true}, errors.New("the cable broke")
				})

				if f := fault.Of(err); f == nil || f.ExitStatus != fault.Unreachable || attempts != x.attempts {
					t.Errorf("%d attempts: %v", attempts, err)
				}
			})
		})
	}
}

func TestInterruptedCopySaysHowToResume(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for begun, want := range map[bool]string{true: resumeHint, false: ""} {
		_, err := new(transfer).runWithRetries(ctx, func(context.Context, bool) (agentclient.CopyOutcome, error) {
			return agentclient.CopyOutcome{WasAccepted: begun}, ctx.Err()
		})
		if f := fault.Of(err); f.ExitStatus != fault.Interrupted || f.Msg != "interrupted" || f.Hint != want {
			t.Errorf("begun %t: %#v", begun, f)
		}
	}
}

func TestReplacedDestinationIsRecognized(t *testing.T) {
	const old = "touch -t 200101010000 "
	for _, c := range []struct {
		script           string
		reachedEnd, want bool
	}{
		{"touch new", false, true},
		{"mkdir a; touch a/new", false, true},
		{"true", true, true},
		{"mkdir a; ln -s a link", false, false},
		{"touch new .fleet-tmp-1", false, false},
		{"mkdir a; touch new; " + old + "a/copied", true, false},
		{"touch edited; " + old + ".", true, false},
	} {
		fill := exec.Command("sh", "-ec", c.script)
		fill.Dir = t.TempDir()
		if err := fill.Run(); err != nil {
			t.Fatal(err)
		}
		end := copyEndpoint{resolvedPath: fill.Dir}
		if got := end.wasRecreatedSince(t.Context(), time.Now().Add(-time.Hour), c.reachedEnd); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

func TestRetryAsksForHashes(t *testing.T) {
	for _, isRetry := range []bool{false, true} {
		if request := new(transfer).receiverRequest(isRetry); request.Resume != isRetry {
			t.Errorf("got %+v, want Resume to be %t", request, isRetry)
		}
	}
}
