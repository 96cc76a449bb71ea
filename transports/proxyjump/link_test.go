package proxyjump

import (
	"context"
	"io"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab/wan"
	"fleet.example/fleet/plugins/sdk"
)

// sharedTarget returns a target behind jump hosts whose logins can be shared. The last jump host is also the target.
func sharedTarget(hops []sdk.Hop) sdk.Target {
	for i := range hops {
		hops[i].Login = hops[i].ID
	}
	return sdk.Target{Hop: hops[len(hops)-1], Jumps: hops}
}

func dialBanner(t *testing.T, tr *Transport, o *operator, target sdk.Target) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn, err := tr.Dial(ctx, o, target)
	if err != nil {
		return nil, err
	}
	_, err = io.ReadFull(conn, make([]byte, len("SSH-2.0-")))
	return conn, err
}

func TestConnectionsShareOneLoginPerJumpHost(t *testing.T) {
	const connections = 6
	o, hops := newOperator(t, server(t, ""), server(t, ""))
	tr, target := &Transport{idleTimeout: time.Hour, keepaliveTimeout: time.Hour}, sharedTarget(hops)
	defer tr.Close()

	visit := func() {
		conn, err := dialBanner(t, tr, o, target)
		if err != nil {
			t.Error(err)
			return
		}
		conn.Close()
	}

	var visits sync.WaitGroup
	for range connections - 1 {
		visits.Go(visit)
	}

	visits.Wait()
	visit()
	if len(o.asked) != len(hops) || len(o.judged) != connections*len(hops) {
		t.Errorf("logins at %v, host keys verified at %v", o.asked, o.judged)
	}

	o.refuse = hops[1].ID
	if _, err := dialBanner(t, tr, o, target); err == nil {
		t.Error("a connection used a login whose host key it refuses") // R2
	}
}

func TestUnusedLoginIsClosed(t *testing.T) {
	o, hops := newOperator(t, server(t, ""), server(t, ""))
	tr := &Transport{idleTimeout: time.Millisecond}
	defer tr.Close()

	conn, err := dialBanner(t, tr, o, sharedTarget(hops))
	if err != nil {
		t.Fatal(err)
	}

	conn.Close()
	select {
	case <-conn.(*targetStream).route.links[0].sshEnded:
	case <-time.After(time.Minute):
		t.Error("the login stays open")
	}
}

func TestForgottenLoginIsReplaced(t *testing.T) {
	o, hops := newOperator(t, server(t, ""))
	target := sharedTarget(hops)
	nat, err := wan.Listen(t.Context(), "127.0.0.1:0", hopAddress(hops[0]), wan.Profile{})
	if err != nil {
		t.Fatal(err)
	}
	defer nat.Close()

	_, port, _ := net.SplitHostPort(nat.Addr())
	target.Jumps[0].Port, _ = strconv.Atoi(port)
	tr := &Transport{keepaliveTimeout: 50 * time.Millisecond}
	defer tr.Close()

	first, err := dialBanner(t, tr, o, target)
	if err != nil {
		t.Fatal(err)
	}

	nat.Forget()
	first.(*targetStream).route.links[0].lastReceivedNanos.Store(0) // as if the connection had been idle
	if _, err := dialBanner(t, tr, o, target); err != nil || len(o.asked) != 2 {
		t.Errorf("logins at %v: %v", o.asked, err)
	}
}
