package byname

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

const never = time.Hour

// reply is what a source returns after a delay. The zero value says at once that the name is unknown.
type reply struct {
	after time.Duration
	addrs string
}

func wait(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return ctx.Err()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// fakeNetwork has name sources and hosts. An address that ends in 1 accepts, 2 refuses, 3 is silent, and 4 takes 9 seconds.
type fakeNetwork struct {
	dns, dnsIPv4, getent reply
	processes, open      atomic.Int32
}

func (n *fakeNetwork) resolver() resolver {
	return resolver{builtin: n.askDNS, getent: func(ctx context.Context, _ string) (output string) {
		n.processes.Add(1)
		if wait(ctx, n.getent.after) == nil {
			for ip := range strings.FieldsSeq(n.getent.addrs) {
				output += fmt.Sprintf("%-15s STREAM name\n%-15[1]s DGRAM  \n", ip)
			}
		}
		return output
	}}
}

func (n *fakeNetwork) askDNS(ctx context.Context, family, host string) (addrs []netip.Addr, err error) {
	r := n.dns
	if family == "ip4" {
		r = n.dnsIPv4
	}
	if err := wait(ctx, r.after); err != nil {
		return nil, &net.DNSError{Err: "i/o timeout", Name: host, IsTimeout: true}
	}

	for ip := range strings.FieldsSeq(r.addrs) {
		addrs = append(addrs, netip.MustParseAddr(ip))
	}
	if addrs == nil {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return addrs, nil
}

type fakeConn struct {
	net.Conn
	ip      netip.Addr
	network *fakeNetwork
}

func (c fakeConn) Close() error {
	c.network.open.Add(-1)
	return nil
}

func (n *fakeNetwork) connect(ctx context.Context, ip netip.Addr) (net.Conn, error) {
	switch ip.As16()[15] {
	case 2:
		return nil, syscall.ECONNREFUSED
	case 3:
		return nil, wait(ctx, never)
	case 4:
		if err := wait(ctx, 9*time.Second); errors.Is(err, context.DeadlineExceeded) { // a canceled attempt can still succeed
			return nil, err
		}
	case 5:
		return nil, &net.AddrError{Err: "no suitable address found"}
	}
	n.open.Add(1)
	return fakeConn{ip: ip, network: n}, nil
}

func TestDialFindsWhatTheSystemFinds(t *testing.T) {
	const s = time.Second
	hangs := reply{after: never}
	for _, c := range []struct {
		name, host, network  string
		dns, dnsIPv4, getent reply
		want                 string // an address, or the end of an error
		timeout, took        time.Duration
		processes            int32
	}{
		{name: "DNS", dns: reply{2*s - 1, "10.0.0.1"}, want: "10.0.0.1", took: 2*s - 1},
		{name: "refused", dns: reply{0, "10.0.0.2"}, getent: reply{0, "10.0.0.1"}, want: "connection refused"},
		{name: "only getent knows it", getent: reply{0, "10.0.0.1"}, want: "10.0.0.1", processes: 1},
		{name: "getent is slow", getent: reply{17 * s, "10.0.0.1"}, want: "10.0.0.1", took: 17 * s, processes: 1},
		{name: "long ConnectTimeout", dns: reply{25 * s, "10.0.0.1"}, timeout: 60 * s, want: "10.0.0.1", took: 25 * s, processes: 1},
		{name: "unknown", want: "no such host", processes: 1},
		{name: "unknown, getent hangs", getent: hangs, want: "no such host", took: LookupTimeout, processes: 1},
		{name: "dead DNS", dns: hangs, dnsIPv4: hangs, getent: hangs, want: "i/o timeout", took: LookupTimeout, processes: 1},
		{name: "dead DNS, getent knows it", dns: hangs, dnsIPv4: hangs, getent: reply{0, "10.0.0.1"}, want: "10.0.0.1", took: 2 * s, processes: 1},
		{name: "AAAA is dropped", dns: hangs, dnsIPv4: reply{0, "10.0.0.1"}, getent: hangs, want: "10.0.0.1", took: 2 * s, processes: 1},
		{name: "late AAAA, no A", dns: reply{5 * s, "fd00::1"}, getent: hangs, want: "fd00::1", took: 5 * s, processes: 1},
		{name: "late AAAA, IPv4 refuses", dns: reply{5 * s, "fd00::1 10.0.0.2"}, dnsIPv4: reply{0, "10.0.0.2"}, getent: hangs,
			want: "fd00::1", took: 5 * s, processes: 1},
		{name: "late AAAA, IPv4 is silent", dns: reply{5 * s, "fd00::1 10.0.0.3"}, dnsIPv4: reply{0, "10.0.0.3"}, getent: hangs,
			want: "fd00::1", took: 5 * s, processes: 1},
		{name: "slow lookup and slow host", dns: reply{15 * s, "10.0.0.4"}, want: "10.0.0.4", took: 24 * s, processes: 1},
		{name: "mDNS before the router", host: "pi.LOCAL.", dns: reply{0, "10.0.0.2"}, getent: reply{s, "10.0.0.1"},
			want: "10.0.0.1", took: s, processes: 1},
		{name: ".local in DNS", host: "db.local", dns: reply{0, "10.0.0.1"}, want: "10.0.0.1", processes: 1},
		{name: ".local in DNS, getent hangs", host: "db.local", dns: reply{0, "10.0.0.1"}, getent: hangs,
			want: "10.0.0.1", took: 2 * s, processes: 1},
		{name: "company domain in .local", host: "db.corp.local", dns: reply{0, "10.0.0.1"}, want: "10.0.0.1"},
		{name: "only IPv6 is wanted", network: "tcp6", getent: reply{0, "10.0.0.1 fe80::1%2"}, want: "fe80::1%2", processes: 1},
		{name: "only IPv4 is wanted", network: "tcp4", getent: reply{0, "fd00::1"}, want: "no such host", processes: 1},
		{name: "IPv6 is silent", dns: reply{0, "fd00::3 fd00::103 10.0.0.1"}, want: "10.0.0.1", took: otherFamilyDelay},
		{name: "first address is slower", dns: reply{0, "10.0.0.4 10.0.0.1"}, want: "10.0.0.1", took: nextAddressDelay},
		{name: "all are silent", dns: reply{0, "10.0.0.3 10.0.1.3 10.0.2.3"}, want: "deadline exceeded", took: 10 * s},
		{name: "bound to the other family", dns: reply{0, "fd00::5 10.0.0.2"}, want: "connection refused"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // this also fails if a goroutine stays behind
				n := &fakeNetwork{dns: c.dns, dnsIPv4: c.dnsIPv4, getent: c.getent}
				began := time.Now()
				conn, err := n.resolver().dial(t.Context(), cmp.Or(c.network, "tcp"), cmp.Or(c.host, "box.test"), cmp.Or(c.timeout, 10*s), n.connect)
				got := fmt.Sprint(err)
				if err == nil {
					got = conn.(fakeConn).ip.String()
					conn.Close()
				}

				synctest.Wait()
				if took := time.Since(began); !strings.HasSuffix(got, c.want) || took != c.took {
					t.Errorf("got %q after %v, want %q after %v", got, took, c.want, c.took)
				}
				if n.processes.Load() != c.processes || n.open.Load() != 0 {
					t.Errorf("got %d processes and %d open connections, want %d and 0", n.processes.Load(), n.open.Load(), c.processes)
				}
			})
		})
	}
}

func TestCancelEndsLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNetwork{getent: reply{after: never}}
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		if _, err := n.resolver().dial(ctx, "tcp", "box.test", 0, n.connect); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want a cancellation", err)
		}
	})
}

// installGetent puts a script first on PATH.
func installGetent(t *testing.T, script string) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "getent"), []byte("#!/bin/sh\n"+script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

// onlyGetentKnows is not a valid name in DNS, so Go sends no query for it.
const onlyGetentKnows = "a..b"

func TestDialRunsGetent(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	address := fmt.Sprint(onlyGetentKnows, ":", listener.Addr().(*net.TCPAddr).Port)

	installGetent(t, `[ "$*" = "ahosts a..b" ] && echo '127.0.0.1       STREAM a..b'`)
	conn, err := Dial(t.Context(), new(net.Dialer), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
	if got, err := LookupHost(t.Context(), onlyGetentKnows); !slices.Equal(got, []string{"127.0.0.1"}) {
		t.Errorf("LookupHost: got %v and %v, want getent's address", got, err)
	}

	t.Setenv("PATH", t.TempDir())
	_, err = Dial(t.Context(), new(net.Dialer), "tcp", address)
	if dns, ok := errors.AsType[*net.DNSError](err); !ok || !dns.IsNotFound || dns.Name != onlyGetentKnows {
		t.Errorf("without getent: got %v, want Go's answer", err)
	}
}

func TestGetentGetsOnlyNamesAndHasLimit(t *testing.T) {
	installGetent(t, "exec yes")
	for host, want := range map[string]int{"--help": 0, "10.1": 0, "42": 0, "": 0, "pi4.local": maxGetentOutput} {
		if got := len(runGetent(t.Context(), host)); got != want {
			t.Errorf("%q: got %d bytes, want %d", host, got, want)
		}
	}
}

func FuzzParseGetent(f *testing.F) {
	f.Add("10.0.0.12       STREAM pi.local\n10.0.0.12       DGRAM  \nfe80::1%2 RAW\n::ffff:10.0.0.12 RAW\n# unknown\n", 60)
	f.Add("10.0.0.12       STREAM pi.local\n", 8)
	f.Fuzz(func(t *testing.T, output string, cut int) {
		all := parseGetent(output, "ip")
		if len(all) != len(parseGetent(output, "ip4"))+len(parseGetent(output, "ip6")) {
			t.Errorf("the families do not add up to %v", all)
		}
		for _, ip := range parseGetent(output[:min(max(cut, 0), len(output))], "ip") {
			if !slices.Contains(all, ip) {
				t.Errorf("output that is cut short gives the new address %v", ip)
			}
		}
	})
}

// Go's resolver treats a literal address as it does one from /etc/hosts, which a test cannot change.
func TestLinkLocalAddressKeepsItsZone(t *testing.T) {
	want := []netip.Addr{netip.MustParseAddr("fe80::5%eth0")}
	for _, family := range []string{"ip", "ip6"} {
		if got, err := systemResolver().builtin(t.Context(), family, "fe80::5%eth0"); !slices.Equal(got, want) {
			t.Errorf("%s: got %v and %v, want %v", family, got, err, want)
		}
	}
	if got := parseGetent("fe80::5%eth0 STREAM pi\n", "ip"); !slices.Equal(got, want) {
		t.Errorf("getent: got %v, want %v", got, want)
	}
}
