package conformance

import (
	"bufio"
	"context"
	"net"
	"os"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"fleet.example/fleet/plugins/sdk"
)

// endless is a transport whose connections never end. Every read runs into its deadline.
type endless struct{ net.Conn }

func (endless) Dial(context.Context, sdk.Target) (net.Conn, error) {
	c, _ := net.Pipe()
	c.Close() // close the connection, so that writes fail at once
	return endless{c}, nil
}

func (endless) Read([]byte) (n int, err error) { return 0, os.ErrDeadlineExceeded }

func TestTransportThatNeverEndsConnectionFails(t *testing.T) {
	const name = "the connection ends when the server closes it"
	for _, c := range Transport(t.Context(), endless{}, TransportEnv{}) {
		if c.Name == name {
			if c.OK {
				t.Error("the check accepts a connection that does not end")
			}
			return
		}
	}
	t.Errorf("there is no check %q", name)
}

// awaitsGreeting is a transport that wraps a command, and learns that it is connected only from the server's first byte.
type awaitsGreeting struct {
	net.Conn
	r *bufio.Reader
}

func (awaitsGreeting) Dial(ctx context.Context, t sdk.Target) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(t.Hop.Host, strconv.Itoa(t.Hop.Port)))
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { c.Close() })()
	r := bufio.NewReader(c)
	_, err = r.Peek(1)
	return awaitsGreeting{c, r}, err
}

func (c awaitsGreeting) Read(b []byte) (int, error) { return c.r.Read(b) }

func TestTransportMayWaitForGreeting(t *testing.T) {
	for _, c := range Transport(t.Context(), awaitsGreeting{}, TransportEnv{}) {
		c.Report(t)
	}
}

func TestLateCallIsReportedWithItsEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		end := make(chan struct{})
		defer close(end)
		if err := expectPromptReturn("the connection was closed", func() { <-end }); err == nil || !strings.HasSuffix(err.Error(), "after the connection was closed") {
			t.Errorf(`got %v, want an error ending in "after the connection was closed"`, err)
		}
	})
}
