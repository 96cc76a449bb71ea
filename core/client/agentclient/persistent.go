package agentclient

import (
	"context"
	"errors"
	"time"
)

// persistent runs an open-ended operation, such as a watch. It reconnects when the connection is lost.
type persistent struct {
	reconnectTimeout time.Duration     // see Attachment.ReconnectTimeout
	notice           func(text string) // see Attachment.Notice; can be nil

	begun bool      // the agent has answered at least once
	up    time.Time // when the current connection started; zero while disconnected
}

func (p *persistent) say(text string) {
	if p.notice != nil {
		p.notice(text)
	}
}

// connected records a successful connection to the agent.
func (p *persistent) connected() {
	if !p.up.IsZero() {
		return
	}
	if p.begun {
		p.say("reconnected")
	}
	p.begun, p.up = true, time.Now()
}

// run calls once() in a reconnect loop. Each call serves one connection and reports whether it made progress.
// The loop ends when ctx is done, when once() returns a finalError, when the login is refused, or when reconnecting
// times out. A failure of the very first connection is not retried.
func (p *persistent) run(ctx context.Context, once func() (useful bool, err error)) error {
	back := newRedial(p.reconnectTimeout)
	for {
		useful, err := once()
		var final *finalError
		switch {
		case errors.As(err, &final):
			return final.err
		case ctx.Err() != nil:
			return ctx.Err()
		case !p.begun || back.timeout < 0 || LoginRefused(err):
			return err
		}

		if !p.up.IsZero() {
			p.say("connection lost (" + err.Error() + "), reconnecting")
			useful = useful || time.Since(p.up) >= usefulAfter
			p.up = time.Time{}
		}

		if useful {
			back.restart()
		} else if time.Now().After(back.deadline) {
			return err
		}

		if err := back.delays.Wait(ctx); err != nil {
			return err
		}
	}
}

// refusedFinally wraps an error response from the agent in finalError, so that the request is not retried. It
// returns other errors unchanged.
func refusedFinally(err error) error {
	if errors.As(err, new(*Error)) {
		return &finalError{err}
	}
	return err
}
