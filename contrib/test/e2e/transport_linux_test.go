//go:build integration

package e2e

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"fleet.example/fleet/core/system/socket"
)

// socksServer is a SOCKS5 proxy on the loopback interface. It requires the login dana:secret, and connects only to IPv4
// addresses.
type socksServer struct {
	address string
	served  atomic.Int64 // the connections that it has opened
}

func startSOCKS(t *testing.T) *socksServer {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	s := &socksServer{address: l.Addr().String()}
	var running sync.WaitGroup
	t.Cleanup(func() {
		l.Close()
		running.Wait()
	})

	running.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() { s.serve(client) })
			running.Go(func() {
				<-t.Context().Done()
				client.Close()
			})
		}
	})

	return s
}

func (s *socksServer) serve(client net.Conn) {
	defer client.Close()
	target, err := readSOCKSRequest(client)
	if err != nil {
		return
	}

	far, err := net.Dial("tcp", target.String())
	if err != nil {
		io.WriteString(client, "\x05\x05\x00\x01\x00\x00\x00\x00\x00\x00") // connection refused
		return
	}
	defer far.Close()

	s.served.Add(1)
	io.WriteString(client, "\x05\x00\x00\x01\x00\x00\x00\x00\x00\x00")
	socket.Splice(client, far)
}

// readSOCKSRequest follows RFC 1928 and RFC 1929 up to the client's CONNECT.
func readSOCKSRequest(client net.Conn) (netip.AddrPort, error) {
	for _, step := range []struct{ want, answer string }{
		{"\x05\x02\x00\x02", "\x05\x02"},
		{"\x01\x04dana\x06secret", "\x01\x00"},
		{"\x05\x01\x00\x01", ""},
	} {
		got := make([]byte, len(step.want))
		if _, err := io.ReadFull(client, got); err != nil || !bytes.Equal(got, []byte(step.want)) {
			return netip.AddrPort{}, errors.New("unexpected message")
		}
		io.WriteString(client, step.answer)
	}

	var target [6]byte
	_, err := io.ReadFull(client, target[:])
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte(target[:4])), binary.BigEndian.Uint16(target[4:])), err
}

// carries runs a fleet command, and checks that the proxy has opened a connection for it.
func (s *socksServer) carries(w *world, args ...string) string {
	w.t.Helper()
	before := s.served.Load()
	out := w.must("fleet", args...)
	if s.served.Load() == before {
		w.t.Errorf("fleet %s did not connect through the proxy", strings.Join(args, " "))
	}
	return out
}

func TestInstallThroughVendorsTransport(t *testing.T) { // R2, R40
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	first, second := startSOCKS(t), startSOCKS(t)
	password := w.saveScript("password", "secret\n")
	optionsFor := func(s *socksServer) []string {
		return []string{"--transport-option", "proxy=" + s.address, "--transport-option", "user=dana", "--transport-option", "password-file=" + password}
	}
	host := []string{"dana@" + h.Addr(), "-i", w.lab.KeyPath(), "--fingerprint", w.fingerprint(h)}
	socks5 := []string{"--transport", "socks5"}

	w.vendor("fleet-transport-socks5", "fleet-transport-socks5")
	file := filepath.Join(w.dir, "fleet-transport-socks5")
	first.carries(w, slices.Concat([]string{"plugin", "test", file}, optionsFor(first))...)
	w.must("fleet", "plugin", "install", file)

	test := append([]string{"test"}, host...)
	w.fails(1, "available transports: direct, proxycommand, proxyjump, socks5", slices.Concat(test, []string{"--transport", "sock5"})...)
	w.fails(2, `no option "proxi"`, slices.Concat(test, socks5, []string{"--transport-option", "proxi=x"})...)
	w.fails(2, "does not support a ProxyCommand", slices.Concat(test, socks5, []string{"-o", "ProxyCommand=false"})...)

	first.carries(w, slices.Concat([]string{"install", "--name", "box"}, host, socks5, optionsFor(first))...)
	if out := w.must("fleet", "trust", "ls"); !strings.Contains(out, h.Addr()+" via transport:socks5") {
		t.Errorf("want a pin behind the transport, got %s", out)
	}
	first.carries(w, "cp", w.saveScript("note", "through the proxy"), "box:/tmp/note")

	w.startMux()
	if out := first.carries(w, "exec", "box", "--", "cat", "/tmp/note"); out != "through the proxy" {
		t.Errorf("got %q", out)
	}

	// A rule chooses another proxy. The mux must not use its connection through the first one.
	rule := fmt.Sprintf("[[transport]]\nname = 'socks5'\nhosts = [%q]\noptions = {proxy = %q, user = 'dana', password-file = %q}\n",
		h.Addr()+"*", second.address, password)
	config := filepath.Join(w.dir, "home/.config/fleet/config.toml")
	if err := errors.Join(os.MkdirAll(filepath.Dir(config), 0o700), os.WriteFile(config, []byte(rule), 0o600)); err != nil {
		t.Fatal(err)
	}
	second.carries(w, "host", "link", "box", "dana@"+h.Addr(), "-i", w.lab.KeyPath())
	second.carries(w, "exec", "box", "--", "true")
}
