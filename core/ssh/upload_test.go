package ssh_test

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab/loopback"
	"fleet.example/fleet/contrib/test/lab/wan"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
)

// away adds a delay between the client and the server.
func (o side) away(t testing.TB, s *loopback.Server, rtt time.Duration) side {
	t.Helper()
	p, err := wan.Listen(t.Context(), "127.0.0.1:0", net.JoinHostPort("127.0.0.1", strconv.Itoa(s.Port())), wan.Profile{Delay: rtt / 2})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	_, port, _ := net.SplitHostPort(p.Addr())
	conf := *o.params.Config
	conf.Port, _ = strconv.Atoi(port)
	o.params.Config = &conf
	return o
}

// With a long round trip, an upload has more writes in flight. The file must arrive unchanged.
func TestUploadOverLongRoundTrip(t *testing.T) {
	content := make([]byte, 9<<20+12345)
	rand.Read(content)
	for name, extra := range map[string]string{"": "", "one session": "MaxSessions 1", "two sessions": "MaxSessions 2"} {
		t.Run(name, func(t *testing.T) {
			s := server(t, extra)
			c := operator(t, s).away(t, s, 30*time.Millisecond).confirmed(t)
			target := filepath.Join(t.TempDir(), "x")
			if err := os.WriteFile(target, bytes.Repeat([]byte("old"), 5<<20), 0o644); err != nil {
				t.Fatal(err)
			}

			var last int64
			how, err := c.Upload(t.Context(), target, bytes.NewReader(content), int64(len(content)), func(n int64) {
				if n < last {
					t.Errorf("the progress went back from %d to %d bytes", last, n)
				}
				last = n
			})
			if err != nil || how != "sftp" || last != int64(len(content)) {
				t.Fatalf("%s, %v, %d bytes", how, err, last)
			}

			got, err := os.ReadFile(target)
			if err != nil || sha256.Sum256(got) != sha256.Sum256(content) {
				t.Errorf("%d bytes arrived, and they differ from those that were sent: %v", len(got), err)
			}

			if st, err := os.Stat(target); err != nil || st.Mode().Perm() != 0o600 {
				t.Errorf("os.Stat(target): got mode %v, error %v; want mode 0600 and no error", st.Mode(), err)
			}
		})
	}
}

// BenchmarkUpload uploads 16 MiB, including the connection, and compares that with scp.
func BenchmarkUpload(b *testing.B) {
	const size = 16 << 20
	content := make([]byte, size)
	rand.Read(content)

	file := filepath.Join(b.TempDir(), "content")
	if err := os.WriteFile(file, content, 0o600); err != nil {
		b.Fatal(err)
	}

	for _, rtt := range []time.Duration{0, 20 * time.Millisecond, 100 * time.Millisecond} {
		s, err := loopback.Start(b.Context(), loopback.Options{SSHDConfig: "SetEnv HOME=" + b.TempDir() + "\n"})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { s.Close() })

		o := operatorFor(b, s).away(b, s, rtt)
		first, err := ssh.Dial(b.Context(), o.params)
		if err != nil {
			b.Fatal(err)
		}

		if err := first.PinHostKey(b.Context(), hostkey.ByPrompt); err != nil {
			b.Fatal(err)
		}

		first.Close()
		b.Run(fmt.Sprintf("rtt=%s/fleet", rtt), func(b *testing.B) {
			b.SetBytes(size)
			for b.Loop() {
				c, err := ssh.Dial(b.Context(), o.params)
				if err != nil {
					b.Fatal(err)
				}
				if _, err := c.Upload(b.Context(), filepath.Join(b.TempDir(), "x"), bytes.NewReader(content), size, nil); err != nil {
					b.Fatal(err)
				}
				c.Close()
			}
		})

		b.Run(fmt.Sprintf("rtt=%s/scp", rtt), func(b *testing.B) {
			b.SetBytes(size)
			for b.Loop() {
				out, err := exec.CommandContext(b.Context(), "scp", "-q", "-F", "/dev/null",
					"-i", s.KeyPath(), "-o", "IdentitiesOnly=yes", "-o", "StrictHostKeyChecking=no",
					"-o", "UserKnownHostsFile=/dev/null", "-P", strconv.Itoa(o.params.Config.Port),
					file, s.User()+"@127.0.0.1:"+filepath.Join(b.TempDir(), "y")).CombinedOutput()
				if err != nil {
					b.Fatalf("the command failed: %v, output %s", err, out)
				}
			}
		})
	}
}
