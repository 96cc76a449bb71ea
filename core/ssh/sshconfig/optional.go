package sshconfig

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"
)

// ErrGaveUp means that a connection failed only because it was optional. No login was attempted.
var ErrGaveUp = errors.New("gave up on Match exec")

type optionalKey struct{}

// Optional returns a context for a connection that the command can do without. Its Match exec programs do not get the
// user's terminal, and are killed after resolveWithin.
func Optional(ctx context.Context, resolveWithin time.Duration) context.Context {
	return context.WithValue(ctx, optionalKey{}, resolveWithin)
}

// IsOptional reports whether ctx comes from Optional.
func IsOptional(ctx context.Context) bool { return ctx.Value(optionalKey{}) != nil }

// runOptional is like run, for a context from Optional.
func (r Resolver) runOptional(ctx context.Context, program string, args []string, host string) (out, words string, err error) {
	q := query{r.Person, program, args, host}
	limit := ctx.Value(optionalKey{}).(time.Duration)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	if r.Terminal != nil && r.Terminal() != nil {
		out, words, err = r.Terminal().optional.run(ctx, q, limit, runHidden) // the user must not see a prompt that nobody reads
	} else {
		out, words, err = q.run(ctx, limit, runUnattended)
	}

	if wasCutShort(ctx, err) {
		err = fmt.Errorf("%w: %w", ErrGaveUp, err)
	}
	return out, words, err
}

func wasCutShort(ctx context.Context, err error) bool {
	return err != nil && (ctx.Err() != nil || errors.Is(err, errAsks))
}

// optionalGate gives a command's first optional query a head start, so that one sign-on serves all hosts.
type optionalGate struct {
	begun      atomic.Bool
	once       sync.Once
	opened     chan struct{}
	unanswered bool // the first program asked something, and was killed; set before opened is closed
}

func (g *optionalGate) open(unanswered bool) {
	g.once.Do(func() {
		g.unanswered = unanswered
		close(g.opened)
	})
}

func (g *optionalGate) run(ctx context.Context, q query, limit time.Duration, run runner) (out, words string, err error) {
	if g.begun.CompareAndSwap(false, true) {
		out, words, err = q.run(ctx, limit, g.withHeadStart(run))
		g.open(wasCutShort(ctx, err))
		return out, words, err
	}

	select {
	case <-g.opened:
	case <-ctx.Done():
		return "", "", ctx.Err()
	}
	if g.unanswered {
		return "", "", errAsks
	}
	return q.run(ctx, limit, run)
}

// withHeadStart opens the gate early, unless the program has printed a URL or a prompt.
func (g *optionalGate) withHeadStart(run runner) runner {
	return func(cmd *exec.Cmd, stderr *limited) error {
		timer := time.AfterFunc(headStart, func() {
			if !looksLikeQuestion(programOutput(stderr.String())) {
				g.open(false)
			}
		})
		defer timer.Stop()
		return run(cmd, stderr)
	}
}
