package agentclient

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// Logs writes the last n lines of the agent's log to w.
func (c *Client) Logs(ctx context.Context, n int, w io.Writer) error {
	resp, err := c.request(ctx, http.MethodGet, wire.PathLogs+"?n="+strconv.Itoa(n), nil, upgradeRequest{})
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	size, err := io.Copy(w, io.LimitReader(withIdleTimeout(resp.Body), maxLogBytes))
	switch {
	case err != nil && ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		return endedEarlyError("log", err)
	case size == maxLogBytes:
		return fault.New(fault.Failure, wire.CodeTooLarge, "the agent sent more than %d bytes of its log", maxLogBytes)
	}

	return nil
}

// maxLogBytes is the maximum number of bytes that Logs reads. A genuine agent log is always smaller.
const maxLogBytes = 64 << 20

// FollowLogs writes the last n lines of the agent's log to w, and then new lines until the context ends or
// w fails. If the connection is lost, for example because the agent restarts, it reconnects and continues
// after the last byte that it received. It reports each reconnect through notice(), and warns that lines
// may be missing if the agent cannot find the position in its log.
func (c *Client) FollowLogs(ctx context.Context, n int, notice func(string), w io.Writer) error {
	p := &reconnectLoop{onNotice: notice}
	seen := &tailWriter{w: w}
	return p.run(ctx, func() (bool, error) {
		q := url.Values{"follow": {"1"}, "n": {strconv.Itoa(n)}}
		if len(seen.tail) > 0 {
			q.Set("n", "0")
			q.Set("after", string(seen.tail))
		}

		resp, err := c.request(ctx, http.MethodGet, wire.PathLogs+"?"+q.Encode(), nil, upgradeRequest{})
		if err != nil {
			return false, finalIfRefused(err)
		}
		defer resp.Body.Close()

		again := p.hasConnected
		p.markConnected()
		cannotResume := again && resp.Header.Get(wire.HeaderLogsAfter) == ""
		if cannotResume && (len(seen.tail) > 0 || n == 0) {
			p.notify("some log lines may be missing")
		}

		out := &errTrackingWriter{w: seen}
		came, err := io.Copy(out, resp.Body)
		switch {
		case out.err != nil:
			return true, &nonRetryableError{out.err}
		case err == nil:
			err = errHungUp
		}

		return came > 0, endedEarlyError("log", err)
	})
}

var errHungUp = errors.New("the agent closed the connection")

// maxTailBytes limits the text that tailWriter keeps, in bytes, because this text becomes part of a URL.
const maxTailBytes = 1 << 10

// tailWriter copies a log to w and remembers its tail, from the start of the last complete line. After a
// reconnect, the agent searches its log for that tail to find where to resume.
type tailWriter struct {
	w    io.Writer
	tail []byte
}

func (w *tailWriter) Write(p []byte) (int, error) {
	n, err := w.w.Write(p)
	w.tail = append(w.tail, p[:n]...)
	end := max(bytes.LastIndexByte(w.tail, '\n'), 0)
	from := max(bytes.LastIndexByte(w.tail[:end], '\n')+1, len(w.tail)-maxTailBytes)
	w.tail = append([]byte(nil), w.tail[from:]...)
	return n, err
}

// WatchSessions requests the list of the machine's sessions at regular intervals, and calls each() with the
// list. It returns when the context ends or each() fails. If the connection is lost, it reconnects, and
// reports that through notice().
func (c *Client) WatchSessions(ctx context.Context, interval time.Duration, notice func(string), each func(*wire.Sessions) error) error {
	p := &reconnectLoop{onNotice: notice}
	return p.run(ctx, func() (useful bool, err error) {
		for {
			list, err := c.Sessions(ctx)
			if err != nil {
				return useful, finalIfRefused(err)
			}

			p.markConnected()
			useful = true
			if err := each(list); err != nil {
				return true, &nonRetryableError{err}
			}

			select {
			case <-ctx.Done():
				return true, ctx.Err()
			case <-time.After(interval):
			}
		}
	})
}
