package sshproxy

import (
	"context"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/socket"
	"fleet.example/fleet/core/text/printable"
)

const dialTimeout = 30 * time.Second

// serveForward serves a channel of ssh -L, -D, -W or -J.
func (p *proxy) serveForward(ctx context.Context, request ssh.NewChannel) error {
	target := forwardTarget(request.ChannelType(), request.ExtraData())
	if target == "" {
		return request.Reject(ssh.UnknownChannelType, "fleet does not support this kind of channel")
	}

	dialing, cancel := context.WithTimeout(ctx, dialTimeout)
	far, err := p.agent.DialRemote(dialing, target)
	cancel()
	if err != nil {
		request.Reject(ssh.ConnectionFailed, printable.Line(fault.Of(err).Msg))
		return err
	}
	defer far.Close()

	channel, requests, err := request.Accept()
	if err == nil {
		splice(ctx, channel, requests, far)
	}
	return err
}

// forwardTarget returns the agent's name for the target of a channel, or "".
func forwardTarget(kind string, payload []byte) string {
	var to struct {
		HostOrPath string
		Port       uint32 // for a socket, the length of an empty field
		Rest       []byte `ssh:"rest"`
	}
	switch err := ssh.Unmarshal(payload, &to); {
	case err == nil && kind == "direct-streamlocal@openssh.com":
		return socketPath(to.HostOrPath)
	case err != nil, kind != "direct-tcpip", strings.Contains(to.HostOrPath, "/"): // a SOCKS client must not reach a socket
		return ""
	case to.HostOrPath == "localhost", to.HostOrPath == "127.0.0.1":
		return strconv.Itoa(int(to.Port))
	}
	return net.JoinHostPort(to.HostOrPath, strconv.Itoa(int(to.Port)))
}

// socketPath resolves a relative path in the home directory, so that the agent cannot take it for a port.
func socketPath(path string) string {
	if strings.HasPrefix(path, "/") {
		return path
	}
	return "~/" + strings.TrimPrefix(path, "~/")
}

func splice(ctx context.Context, channel ssh.Channel, requests <-chan *ssh.Request, far net.Conn) {
	defer channel.Close()
	defer context.AfterFunc(ctx, func() {
		if context.Cause(ctx) != io.EOF { // otherwise, what ssh sent before it left is still delivered
			far.Close()
		}
	})()

	closed := make(chan struct{})
	go func() { // this goroutine ends with the channel
		ssh.DiscardRequests(requests)
		close(closed)
	}()
	socket.HopSplice{Hop: far, Far: channel, FarLost: closed, NoDrainTimeout: true}.Run()
}

// tcpAddress is the payload of tcpip-forward, and half of that of forwarded-tcpip.
type tcpAddress struct {
	Host string
	Port uint32
}

// serveListenRequests serves ssh -R.
func (p *proxy) serveListenRequests(ctx context.Context, requests <-chan *ssh.Request) {
	stops := map[string]context.CancelFunc{} // by the payload that cancels the forward
	for {
		var r *ssh.Request
		select {
		case <-ctx.Done():
		case r = <-requests:
		}
		if r == nil {
			return
		}

		if stop := stops[string(r.Payload)]; stop != nil && strings.HasPrefix(r.Type, "cancel-") {
			stop()
			delete(stops, string(r.Payload))
			r.Reply(true, nil)
		} else if key, stop := p.listen(ctx, r); stop != nil {
			stops[string(key)] = stop
		} else {
			r.Reply(false, nil) // a refusal is also the answer to a keepalive
		}
	}
}

// listen accepts a request, or returns nil. Like sshd without GatewayPorts, the machine listens only on its loopback interface.
func (p *proxy) listen(ctx context.Context, r *ssh.Request) (key []byte, stop context.CancelFunc) {
	var tcp tcpAddress
	var unix struct{ Path string }
	var address string
	switch {
	case r.Type == "tcpip-forward" && ssh.Unmarshal(r.Payload, &tcp) == nil:
		address = net.JoinHostPort("127.0.0.1", strconv.Itoa(int(tcp.Port)))
	case r.Type == "streamlocal-forward@openssh.com" && ssh.Unmarshal(r.Payload, &unix) == nil:
		address = socketPath(unix.Path)
	default:
		return nil, nil
	}

	l, err := p.agent.Listen(ctx, address)
	if err != nil {
		p.agent.PrintConnectionNotice(fault.Of(err).Msg)
		return nil, nil
	}

	kind, key := "forwarded-streamlocal@openssh.com", r.Payload
	origin := ssh.Marshal(struct{ Reserved string }{})
	var reply []byte
	if at, err := netip.ParseAddrPort(l.Address); err == nil {
		tcp.Port = uint32(at.Port())
		kind, key = "forwarded-tcpip", ssh.Marshal(tcp)
		origin = ssh.Marshal(tcpAddress{"127.0.0.1", tcp.Port})
		reply = ssh.Marshal(struct{ Port uint32 }{tcp.Port})
	}
	r.Reply(true, reply)

	listening, stop := context.WithCancel(ctx)
	arrived := func() { p.tryStart(func() { p.serveIncoming(ctx, l, kind, slices.Concat(key, origin)) }) }
	p.work.Go(func() { l.Serve(listening, func(string) {}, arrived) })
	return key, stop
}

func (p *proxy) serveIncoming(ctx context.Context, l *agentclient.RemoteListener, kind string, payload []byte) {
	far, err := l.Accept(ctx)
	if err != nil {
		return
	}
	defer far.Close()

	if channel, requests, err := p.conn.OpenChannel(kind, payload); err == nil {
		splice(ctx, channel, requests, far)
	}
}
