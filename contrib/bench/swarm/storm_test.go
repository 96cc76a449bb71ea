//go:build integration

package swarm

import (
	"context"
	"crypto/tls"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/client/planecert"
	"fleet.example/fleet/core/protocol/alpn"
)

const stormSize = 3000

// BenchmarkUserDuringStorm times a user's request on a new connection, sent just after stormSize machines have reconnected at
// once. The machines replay a recorded TLS hello, so that they leave the processors to the plane.
func BenchmarkUserDuringStorm(b *testing.B) { // R19
	bin, err := programs.Made()
	if err != nil {
		b.Fatal(err)
	}

	p, err := Prepare(b.Context(), filepath.Join(bin, "planed"), filepath.Join(b.TempDir(), "data"), 1)
	if err == nil {
		err = p.Start(b.Context())
	}
	if err != nil {
		b.Fatal(err)
	}
	defer p.Kill()

	current, older := planecert.Config(p.URL, p.Roots, nil), planecert.Config(p.URL, p.Roots, nil)
	older.NextProtos = slices.DeleteFunc(older.NextProtos, func(name string) bool { return name == alpn.Machine })
	b.Run("current agents", func(b *testing.B) { measureStorm(b, p, helloOf(current)) })
	b.Run("older agents", func(b *testing.B) { measureStorm(b, p, helloOf(older)) })
}

func helloOf(config *tls.Config) []byte {
	client, server := net.Pipe()
	var greeting sync.WaitGroup
	defer greeting.Wait()
	defer server.Close()
	greeting.Go(func() { tls.Client(client, config).Handshake() })
	hello := make([]byte, 16<<10)
	n, _ := server.Read(hello)
	return hello[:n]
}

func measureStorm(b *testing.B, p *Plane, hello []byte) {
	var took []time.Duration
	var refused atomic.Int64
	for b.Loop() {
		conns := make([]net.Conn, stormSize)
		for i := range conns {
			conn, err := net.DialTimeout("tcp", p.Addr, time.Minute)
			if err != nil {
				b.Fatal(err)
			}
			conn.SetDeadline(time.Now().Add(time.Minute))
			conns[i] = conn
		}

		var machines sync.WaitGroup
		for _, conn := range conns {
			conn.Write(hello)
			machines.Go(func() {
				defer conn.Close()
				if _, err := conn.Read(make([]byte, 1)); err != nil {
					refused.Add(1)
				}
			})
		}

		began := time.Now()
		if err := askOverview(b.Context(), p); err != nil {
			b.Error(err)
		}

		took = append(took, time.Since(began))
		machines.Wait()
	}

	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Milliseconds()), "user-ms")
	b.ReportMetric(float64(refused.Load())/float64(b.N), "refused/op")
}

func askOverview(ctx context.Context, p *Plane) error {
	client, err := p.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	_, err = client.Overview(ctx)
	return err
}
