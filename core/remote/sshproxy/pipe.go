package sshproxy

import (
	"context"
	"io"
	"net"
)

// pipe is the connection to ssh. It stays open until the process exits, so that fleet's error comes before that of ssh.
type pipe struct {
	net.Conn // nil; the SSH library sets no deadlines
	in       io.Reader
	out      io.Writer
	ctx      context.Context
	end      context.CancelCauseFunc
}

func (p *pipe) Read(b []byte) (int, error) {
	n, err := p.in.Read(b)
	if err != nil {
		p.end(io.EOF)
	}
	return n, err
}

func (p *pipe) Write(b []byte) (int, error) {
	if err := p.ctx.Err(); err != nil {
		return 0, err
	}

	n, err := p.out.Write(b)
	if err != nil {
		p.end(io.EOF)
	}
	return n, err
}

func (*pipe) Close() error         { return nil }
func (*pipe) LocalAddr() net.Addr  { return &net.UnixAddr{} }
func (*pipe) RemoteAddr() net.Addr { return &net.UnixAddr{} }
