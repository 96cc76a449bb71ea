// Package sshagent lets sessions use the ssh-agent of an attached client.
//
// A session's socket exists exactly as long as a client forwards its ssh-agent. The path stays the same, so
// SSH_AUTH_SOCK works again after a reconnect. If several clients forward an ssh-agent, requests go to the newest
// client, because an older connection may have died unnoticed.
//
// # Restricted keys
//
//   - A key restricted with `ssh-add -h` logs in to the hosts and jump hosts that were named, but cannot be used from
//     the machine.
//
// The package knows nothing about HTTP and does not interpret the requests.
package sshagent

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/socket"
)

const (
	// answerTimeout is the timeout for one request. It leaves time for a person to confirm the request or
	// touch a hardware key.
	answerTimeout = 2 * time.Minute
	// maxConns limits the number of open connections to one socket.
	maxConns = 256
)

// Sockets holds the sockets of all sessions. The zero value is ready to use.
type Sockets struct {
	mu     sync.Mutex
	byPath map[string]*listener
}

type listener struct {
	*net.UnixListener
	cancel     context.CancelFunc
	wg         sync.WaitGroup
	forwarders []*Forwarder // the newest is last; Sockets.mu guards the list
}

// Forwarder is a client that forwards its ssh-agent to a session.
type Forwarder struct {
	requests     chan request
	disconnected chan struct{}
}

type request struct {
	message []byte
	answer  chan []byte
}

// AddForwarder creates the socket at path if necessary, and registers a client that forwards its ssh-agent. The caller
// must call leave() when that client disconnects.
func (s *Sockets) AddForwarder(path string) (_ *Forwarder, leave func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	l := s.byPath[path]
	if l == nil {
		l = &listener{}
		if l.UnixListener, err = socket.ListenPrivate(path); err != nil {
			return nil, nil, err
		}
		if s.byPath == nil {
			s.byPath = map[string]*listener{}
		}
		ctx, cancel := context.WithCancel(context.Background())
		s.byPath[path], l.cancel = l, cancel
		l.wg.Go(func() { s.accept(ctx, l) })
	}

	forwarder := &Forwarder{requests: make(chan request), disconnected: make(chan struct{})}
	l.forwarders = append(l.forwarders, forwarder)
	return forwarder, func() {
		close(forwarder.disconnected)
		if s.removeForwarder(path, forwarder) {
			l.wg.Wait()
		}
	}, nil
}

// removeForwarder removes a forwarder. If none is left, it closes the socket and returns true.
func (s *Sockets) removeForwarder(path string, forwarder *Forwarder) (last bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.byPath[path]
	if l.forwarders = slices.DeleteFunc(l.forwarders, func(x *Forwarder) bool { return x == forwarder }); len(l.forwarders) > 0 {
		return false
	}
	delete(s.byPath, path)
	l.cancel()
	l.Close()
	return true
}

func (s *Sockets) accept(ctx context.Context, l *listener) {
	slots := make(chan struct{}, maxConns)
	for {
		slots <- struct{}{}
		c, ok := socket.AcceptWithRetry(l)
		if !ok {
			return
		}

		l.wg.Go(func() {
			defer func() { c.Close(); <-slots }()
			defer context.AfterFunc(ctx, func() { c.Close() })()
			for {
				m, err := wire.ReadSSHAgentMessage(c)
				if err != nil {
					return
				}
				c.Write(s.forwardRequest(l, m)) // a write error makes the next read fail
			}
		})
	}
}

// forwardRequest sends a request to the forwarders, newest first, and returns the first answer.
func (s *Sockets) forwardRequest(l *listener, message []byte) []byte {
	s.mu.Lock()
	lenders := slices.Clone(l.forwarders)
	s.mu.Unlock()

	for _, forwarder := range slices.Backward(lenders) {
		r := request{message, make(chan []byte, 1)}
		select {
		case forwarder.requests <- r:
			if answer := <-r.answer; answer != nil {
				return answer
			}
		case <-forwarder.disconnected:
		}
	}

	return []byte(wire.SSHAgentFailure)
}

// Serve passes requests to the client until its connection ends, and then closes the connection.
func (f *Forwarder) Serve(client net.Conn) {
	answers := make(chan []byte)
	go func() { // this goroutine ends when the connection is closed
		defer close(answers)
		for {
			m, err := wire.ReadSSHAgentMessage(client)
			if err != nil {
				return
			}
			answers <- m
		}
	}()
	defer func() {
		client.Close()
		for range answers {
		}
	}()

	for {
		select {
		case <-answers: // the client has gone, or has answered without a request
			return
		case r := <-f.requests:
			client.SetDeadline(time.Now().Add(answerTimeout))
			client.Write(r.message) // ignore the error: if the write fails, reading the answer fails too
			r.answer <- <-answers
			client.SetDeadline(time.Time{})
		}
	}
}
