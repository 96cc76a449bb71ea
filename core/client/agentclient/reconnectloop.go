package agentclient

import (
	"context"
	"errors"
	"time"
)

// reconnectLoop runs an open-ended operation, such as a watch. It reconnects when the connection is lost.
type reconnectLoop struct {
	reconnectTimeout time.Duration     // see Attachment.ReconnectTimeout
	onNotice         func(text string) // see Attachment.OnNotice; can be nil

	hasConnected bool      // the agent has answered at least once
	connectedAt  time.Time // when the current connection started; zero while disconnected
}

func (l *reconnectLoop) notify(text string) {
	if l.onNotice != nil {
		l.onNotice(text)
	}
}

// markConnected records a successful connection to the agent.
func (l *reconnectLoop) markConnected() {
	if !l.connectedAt.IsZero() {
		return
	}
	if l.hasConnected {
		l.notify("reconnected")
	}
	l.hasConnected, l.connectedAt = true, time.Now()
}

// run calls once() in a reconnect loop. Each call serves one connection and reports whether it made progress.
// The loop ends when ctx is done, when once() returns a nonRetryableError, when the login is refused, or when reconnecting
// times out. A failure of the very first connection is not retried.
func (l *reconnectLoop) run(ctx context.Context, once func() (useful bool, err error)) error {
	back := newRedialBackoff(l.reconnectTimeout)
	for {
		useful, err := once()
		var final *nonRetryableError
		switch {
		case errors.As(err, &final):
			return final.err
		case ctx.Err() != nil:
			return ctx.Err()
		case !l.hasConnected || back.timeout < 0 || IsLoginRefused(err):
			return err
		}

		if !l.connectedAt.IsZero() {
			l.notify("connection lost (" + err.Error() + "), reconnecting")
			useful = useful || time.Since(l.connectedAt) >= backoffResetAfter
			l.connectedAt = time.Time{}
		}

		if useful {
			back.reset()
		} else if time.Now().After(back.deadline) {
			return err
		}

		if err := back.delays.Wait(ctx); err != nil {
			return err
		}
	}
}

// finalIfRefused wraps an error response from the agent in nonRetryableError, so that the request is not retried. It
// returns other errors unchanged.
func finalIfRefused(err error) error {
	if errors.As(err, new(*Error)) {
		return &nonRetryableError{err}
	}
	return err
}
