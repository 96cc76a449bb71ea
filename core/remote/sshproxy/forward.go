package sshproxy

import (
	"context"
	"io"
	"net"
	"strconv"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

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
	case to.HostOrPath == "localhost":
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
