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

// Watching holds the options of Watch.
type Watching struct {
	Path    string
	Shallow bool   // do not watch subdirectories
	Initial bool   // report existing files before any changes
	From    string // continue after the event with this token; if empty, start now

	ReconnectTimeout time.Duration     // see Attachment.ReconnectTimeout
	Notice           func(text string) // see Attachment.Notice
}

// maxEvent is the maximum size of an event, in bytes. An event contains up to two paths, and JSON can need
// six bytes for one byte of a path.
const maxEvent = 128 << 10

// Watch calls each() for every event, in order. It returns when the context ends, each() fails or the agent ends the
// watch. If the connection is lost, Watch reconnects and continues after the last event. If the agent has already
// discarded the events that follow, the agent sends the event wire.WatchOverflow.
func (c *Client) Watch(ctx context.Context, w Watching, each func(wire.WatchEvent) error) error {
	s := &watcher{client: c, Watching: w, each: each, persistent: persistent{reconnectTimeout: w.ReconnectTimeout, notice: w.Notice}}
	return s.run(ctx, func() (bool, error) {
		before := s.From
		err := s.once(ctx)
		return s.From != before, err
	})
}

// watcher holds the state of one Watch call.
type watcher struct {
	client *Client
	Watching
	each func(wire.WatchEvent) error
	persistent
}

// once handles the events of one connection. It returns a finalError if another
// connection would not help.
func (s *watcher) once(ctx context.Context) error {
	q := url.Values{"path": {s.Path}}
	for name, on := range map[string]bool{"shallow": s.Shallow, "initial": s.Initial} {
		if on {
			q.Set(name, "")
		}
	}

	if s.From != "" {
		q.Set("from", s.From)
	}

	resp, err := s.client.request(ctx, http.MethodGet, wire.PathWatch+"?"+q.Encode(), nil, upgradeTo{})
	if err != nil {
		return refusedFinally(err)
	}
	defer resp.Body.Close()

	s.connected()
	lines := bufio.NewReaderSize(resp.Body, maxEvent)
	for {
		line, err := lines.ReadSlice('\n')
		switch {
		case errors.Is(err, io.EOF):
			return cutShort("watch", errHungUp)
		case errors.Is(err, bufio.ErrBufferFull):
			return &finalError{fmt.Errorf("an event from the agent is longer than %d bytes", maxEvent)}
		case err != nil:
			return cutShort("watch", err)
		}

		var ev wire.WatchEvent
		if err := json.Unmarshal(line, &ev); err != nil {
			return &finalError{fmt.Errorf("cannot read an event from the agent: %w", err)}
		}

		s.From = ev.Token
		if err := s.each(ev); err != nil {
			return &finalError{err}
		}
		if ev.Event == wire.WatchEnded && ev.Error != nil {
			return &finalError{(&Error{Status: resp.StatusCode, Detail: *ev.Error}).asFault()}
		}
	}
}

func cutShort(what string, err error) error {
	return fault.New(fault.Unreachable, "agent_unreachable", "the %s ended early: %w", what, err)
}
