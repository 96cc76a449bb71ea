package sdk

import (
	"context"
	"errors"
	"io"
	"net"
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/port"
)

// TestConnectionWithoutDescriptorIsCopied sends data in both directions, and then checks that
// closing the host's end closes the other end too.
func TestConnectionWithoutDescriptorIsCopied(t *testing.T) {
	socket := filepath.Join(port.SocketDir(t), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	plugins, far := net.Pipe()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	detached, err := handOverConn(ctx, ctx, socket, plugins)
	if err != nil || detached {
		t.Fatalf("handOverConn(socket, plugins): got detached %v, error %v; want detached = false and no error", detached, err)
	}

	host, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer host.Close()

	_ = host.SetDeadline(time.Now().Add(30 * time.Second))
	_ = far.SetDeadline(time.Now().Add(30 * time.Second))
	b := make([]byte, 1)
	if _, err := io.ReadFull(host, b); err != nil || b[0] != HandoverStream {
		t.Fatalf("io.ReadFull(host, b): got %q, error %v; want b[0] = %v and no error", b, err, HandoverStream)
	}

	for _, way := range []struct{ from, to net.Conn }{{host, far}, {far, host}} {
		sent := make(chan error, 1)
		go func() { _, err := way.from.Write([]byte("hello")); sent <- err }()
		got := make([]byte, 5)
		if _, err := io.ReadFull(way.to, got); err != nil || string(got) != "hello" {
			t.Fatalf(`io.ReadFull(way.to, got): got %q, error %v; want "hello" and no error`, got, err)
		}
		if err := <-sent; err != nil {
			t.Fatal(err)
		}
	}

	host.Close()
	if _, err := far.Read(b); err == nil {
		t.Error("the other end was not closed")
	}
}

func TestHandoverWithoutHostFails(t *testing.T) {
	plugins, far := net.Pipe()
	defer far.Close()
	defer plugins.Close()
	if _, err := handOverConn(t.Context(), t.Context(), filepath.Join(t.TempDir(), "none"), plugins); err == nil {
		t.Error("no error")
	}
}

func TestDescriptorStaysOpenUntilHostHasIt(t *testing.T) {
	dir := port.SocketDir(t)
	listen := func(name string) net.Listener {
		l, err := net.Listen("unix", filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l
	}

	hosts, target := listen("h"), listen("t")
	conn, err := net.Dial("unix", target.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()

	done := make(chan error, 1)
	go func() {
		_, err := handOverConn(ctx, t.Context(), hosts.Addr().String(), conn)
		done <- err
	}()

	host, err := hosts.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer host.Close()

	if _, err := host.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}

	// The host has not closed its socket, so the handover can only end by being given up.
	giveUp()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("the handover did not wait for the host: %v", err)
	}

	if err := conn.SetDeadline(time.Time{}); err != nil {
		t.Errorf("the plugin has closed the connection: %v", err)
	}
}
