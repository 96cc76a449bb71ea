package agentclient

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// WatchOptions holds the options of Watch.
type WatchOptions struct {
	Path           string
	Shallow        bool   // do not watch subdirectories
	ReportExisting bool   // report existing files before any changes
	ResumeToken    string // continue after the event with this token; if empty, start now

	ReconnectTimeout time.Duration     // see Attachment.ReconnectTimeout
	OnNotice         func(text string) // see Attachment.OnNotice
}

// maxEventBytes is the maximum size of an event, in bytes. An event contains up to two paths, and JSON can need
// six bytes for one byte of a path.
const maxEventBytes = 128 << 10

// Watch calls each() for every event, in order. It returns when the context ends, each() fails or the agent ends the
// watch. If the connection is lost, Watch reconnects and continues after the last event. If the agent has already
// discarded the events that follow, the agent sends the event wire.WatchOverflow.
func (c *Client) Watch(ctx context.Context, w WatchOptions, each func(wire.WatchEvent) error) error {
	s := &watcher{client: c, WatchOptions: w, onEvent: each, reconnectTimeout: w.ReconnectTimeout, onNotice: w.OnNotice}
	return s.run(ctx, func() (bool, error) {
		before := s.ResumeToken
		err := s.watchOneConn(ctx)
		return s.ResumeToken != before, err
	})
}

// watcher holds the state of one Watch call.
type watcher struct {
	client *Client
	WatchOptions
	onEvent func(wire.WatchEvent) error
	reconnectLoop
}

// watchOneConn handles the events of one connection. It returns a nonRetryableError if another
// connection would not help.
func (w *watcher) watchOneConn(ctx context.Context) error {
	q := url.Values{"path": {w.Path}}
	for name, on := range map[string]bool{"shallow": w.Shallow, "initial": w.ReportExisting} {
		if on {
			q.Set(name, "")
		}
	}

	if w.ResumeToken != "" {
		q.Set("from", w.ResumeToken)
	}

	resp, err := w.client.request(ctx, http.MethodGet, wire.PathWatch+"?"+q.Encode(), nil, upgradeRequest{})
	if err != nil {
		return finalIfRefused(err)
	}
	defer resp.Body.Close()

	w.markConnected()
	lines := bufio.NewReaderSize(resp.Body, maxEventBytes)
	for {
		line, err := lines.ReadSlice('\n')
		switch {
		case errors.Is(err, io.EOF):
			return endedEarlyError("watch", errHungUp)
		case errors.Is(err, bufio.ErrBufferFull):
			return &nonRetryableError{fmt.Errorf("an event from the agent is longer than %d bytes", maxEventBytes)}
		case err != nil:
			return endedEarlyError("watch", err)
		}

		var ev wire.WatchEvent
		if err := json.Unmarshal(line, &ev); err != nil {
			return &nonRetryableError{fmt.Errorf("cannot read an event from the agent: %w", err)}
		}

		w.ResumeToken = ev.ResumeToken
		if err := w.onEvent(ev); err != nil {
			return &nonRetryableError{err}
		}
		if ev.Event == wire.WatchEnded && ev.Error != nil {
			return &nonRetryableError{(&Error{Status: resp.StatusCode, Detail: *ev.Error}).asFault()}
		}
	}
}

func endedEarlyError(what string, err error) error {
	return fault.New(fault.Unreachable, "agent_unreachable", "the %s ended early: %w", what, err)
}
