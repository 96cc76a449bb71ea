package file

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"path"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/api"
	"fleet.example/fleet/agentd/files"
	"fleet.example/fleet/agentd/session"
	"fleet.example/fleet/agentd/token"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/protocol/filecopy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/secret"
)

// senderBuffer is more than the sender can have queued for a connection.
const senderBuffer = 3 << 20

// modelNetwork is the client's dialer and the agent's listener.
type modelNetwork struct {
	model    *copyModel
	token    secret.Text
	accepted chan net.Conn
	links    sync.WaitGroup
}

// startAgent returns a client of a real agent, and a function that waits for both to stop.
func (m *copyModel) startAgent() (agent *reach.Agent, stop func()) {
	s := &api.Server{Tokens: &token.Set{}, Sessions: &session.Manager{}, Files: &files.Files{Tree: files.Unconfined{}}, Logger: hclog.NewNullLogger()}
	n := &modelNetwork{model: m, accepted: make(chan net.Conn)}
	n.token, _ = s.Tokens.Mint(time.Hour, token.Grant{})

	server := &http.Server{Handler: s.AgentSocketServer().Handler}
	go server.Serve(n)

	return &reach.Agent{Client: agentclient.New(n)}, func() {
		n.links.Wait()
		time.Sleep(time.Minute) // lets the agent finish
		server.Close()
	}
}

func (n *modelNetwork) Token(context.Context, bool) (secret.Text, error) { return n.token, nil }
func (n *modelNetwork) Addr() net.Addr                                   { return &net.UnixAddr{} }

func (n *modelNetwork) Close() error {
	close(n.accepted)
	return nil
}

func (n *modelNetwork) Accept() (net.Conn, error) {
	if conn, ok := <-n.accepted; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (n *modelNetwork) Dial(context.Context) (net.Conn, error) {
	client, fromClient := net.Pipe()
	agent, fromAgent := net.Pipe()
	n.accepted <- agent

	m := n.model
	m.mu.Lock()
	defer m.mu.Unlock()

	l := &modelLink{copyModel: m, born: m.losses, client: fromClient, agent: fromAgent, floor: m.clock, announced: map[uint32]announcement{}}
	n.links.Go(l.run)
	return client, nil
}

// modelLink carries one connection. On the sender's, it makes the model's events happen, and infers when turns begin.
type modelLink struct {
	*copyModel
	born          int // see copyModel.losses
	client, agent net.Conn

	floor     int // the time before which no further turn can have begun
	announced map[uint32]announcement
	passed    []passedFrame
}

type announcement struct {
	name string
	time int
}

type passedFrame struct{ end, time int }

func (l *modelLink) run() {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer l.close()

	fromClient, fromAgent := bufio.NewReader(l.client), bufio.NewReader(l.agent)
	op, err := l.passRequest(fromClient)
	if err != nil {
		return
	}

	pass := func(to net.Conn, from *bufio.Reader) {
		defer l.close()
		io.Copy(linkEnd{l, to}, from)
	}
	switch {
	case op == wire.TreeSend || op == wire.TreeSendInTurn:
		wg.Go(func() { pass(l.agent, fromClient) })
		if l.passAnswer(fromAgent) {
			l.passFrames(linkEnd{l, l.client}, fromAgent)
		}
	case op != wire.TreeCheckpoint && l.route == "upload":
		wg.Go(func() { pass(l.client, fromAgent) })
		l.passFrames(linkEnd{l, l.agent}, fromClient)
	default:
		wg.Go(func() { pass(l.client, fromAgent) })
		pass(l.agent, fromClient)
	}
}

func (l *modelLink) close() {
	l.client.Close()
	l.agent.Close()
}

// linkEnd writes to one side, unless the connection has been lost.
type linkEnd struct {
	link *modelLink
	to   net.Conn
}

func (e linkEnd) Write(p []byte) (int, error) {
	e.link.mu.Lock()
	isLost := e.link.losses > e.link.born
	e.link.mu.Unlock()

	if isLost {
		return 0, net.ErrClosed
	}
	return e.to.Write(p)
}

// passRequest forwards the request without compression, so that the link can read the frames. It returns the operation.
func (l *modelLink) passRequest(from *bufio.Reader) (op string, err error) {
	r, err := http.ReadRequest(from)
	if err != nil {
		return "", err
	}

	var request wire.TreeRequest
	l.must(json.NewDecoder(r.Body).Decode(&request))
	request.Compress = false
	op = request.Op
	if request.SourceGroup != nil {
		op = request.SourceGroup.Op
	}

	body, err := json.Marshal(request)
	l.must(err)
	r.Body = io.NopCloser(bytes.NewReader(body))
	r.ContentLength = int64(len(body))
	return op, r.Write(l.agent)
}

// passAnswer forwards the agent's response, and reports whether frames follow.
func (l *modelLink) passAnswer(from *bufio.Reader) bool {
	r, err := http.ReadResponse(from, nil)
	return err == nil && r.Write(l.client) == nil && r.StatusCode == http.StatusSwitchingProtocols
}

func (l *modelLink) passFrames(to io.Writer, from io.Reader) {
	var frame []byte
	for frames := filecopy.NewFrameReader(from); ; {
		kind, payload, err := frames.Next()
		if err != nil {
			return
		}
		frame = append(binary.BigEndian.AppendUint32(append(frame[:0], byte(kind)), uint32(len(payload))), payload...)

		if kept, isCut := l.act(len(frame)); isCut {
			to.Write(frame[:kept])
			return
		}
		l.observe(kind, payload)
		if _, err := to.Write(frame); err != nil {
			return
		}
	}
}

// act makes the events happen that fall into the next frame. If one cuts the connection, act returns how many bytes still pass.
func (l *modelLink) act(size int) (kept int, isCut bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for len(l.events) > 0 && l.events[0].offset < l.offset+size {
		event := l.events[0]
		l.events = l.events[1:]

		l.mu.Unlock()
		time.Sleep(time.Millisecond) // returns when both sides are blocked, so each change is atomic
		l.mu.Lock()

		switch event.kind {
		case "cut":
			kept = max(event.offset-l.offset, 0)
			l.offset += kept
			l.record("cut")
			return kept, true
		case "consume":
			l.consume()
		default:
			l.change(event.kind)
		}
	}

	l.offset += size
	return 0, false
}

// observe notes the earliest time at which the turn of a frame's file can have begun. The sender cannot finish a large file
// before its announcement has passed, nor while more than senderBuffer bytes have yet to pass.
func (l *modelLink) observe(kind filecopy.FrameType, payload []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.passed = append(l.passed, passedFrame{l.offset, l.clock})
	switch kind {
	case filecopy.Large:
		l.announced[binary.BigEndian.Uint32(payload)] = announcement{string(payload[29:]), l.clock}
	case filecopy.Small:
		l.setTurn(string(payload[50:][:binary.BigEndian.Uint16(payload[48:])]))
	case filecopy.Same:
		if wasAnnounced := payload[0] == 1; !wasAnnounced {
			l.setTurn(string(payload[21:]))
		}
	case filecopy.End, filecopy.Drop:
		file := l.announced[binary.BigEndian.Uint32(payload)]
		l.setTurn(file.name)

		l.floor = max(l.floor, file.time)
		for _, frame := range l.passed {
			if frame.end < l.offset-senderBuffer {
				l.floor = max(l.floor, frame.time)
			}
		}
	}
}

// setTurn does nothing for a single source, whose frames have no name. The caller holds l.mu.
func (l *modelLink) setTurn(name string) {
	for _, f := range l.files {
		if path.Base(f.path) == name {
			f.turn = l.floor
		}
	}
}
