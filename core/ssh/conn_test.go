package ssh_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/lab/loopback"
	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/fault"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/hostshell"
)

func server(t *testing.T, extra string) *loopback.Server {
	t.Helper()
	// The home directory is empty, because the start-up files of the account that runs the tests
	// are sometimes slow.
	s, err := loopback.Start(t.Context(), loopback.Options{SSHDConfig: extra + "\nSetEnv HOME=" + t.TempDir() + "\n"})
	if err != nil {
		t.Fatalf("cannot start an ssh server on loopback: %v", err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

type side struct {
	params fleetssh.DialParams
	pins   *hostkey.Store
}

func operator(t *testing.T, s *loopback.Server) side { return operatorFor(t, s) }

func operatorFor(t testing.TB, s *loopback.Server) side {
	t.Helper()
	pins := hostkey.OpenStore(t.TempDir())
	return side{pins: pins, params: fleetssh.DialParams{
		Config: &sshconfig.Config{
			Alias:           "box",
			HostName:        "127.0.0.1",
			Port:            s.Port(),
			User:            s.User(),
			IdentityFiles:   []string{s.KeyPath()},
			IdentityFileSet: true,
		},
		Dial: func(ctx context.Context, c *sshconfig.Config) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(c.HostName, strconv.Itoa(c.Port)))
		},
		Pins: pins, Notef: t.Logf}}
}

func (o side) dial(t *testing.T) *fleetssh.Conn {
	t.Helper()
	c, err := fleetssh.Dial(t.Context(), o.params)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func (o side) confirmed(t *testing.T) *fleetssh.Conn {
	t.Helper()
	c := o.dial(t)
	if err := c.PinHostKey(t.Context(), hostkey.ByPrompt); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestOnlyProbesRunBeforeConfirmation(t *testing.T) { // R2
	o := operator(t, server(t, ""))
	c := o.dial(t)
	if c.WasPinned {
		t.Fatal("a new key counts as pinned")
	}

	f, err := c.CollectFacts(t.Context())
	if err != nil || f.GOOS != runtime.GOOS || f.UID != os.Getuid() || f.CheckSupported() != nil {
		t.Fatalf("CollectFacts: got %+v, error %v; want this system and UID, and a supported host", f, err)
	}

	target := filepath.Join(t.TempDir(), "x")
	_, err1 := c.Run(t.Context(), hostshell.Script{Body: "true"})
	_, err2 := c.Upload(t.Context(), target, strings.NewReader("x"), 1, nil)
	_, err3 := c.DialUnix(t.Context(), "/nonexistent")
	_, err4 := c.OpenScriptStream(t.Context(), hostshell.Script{Body: "cat"})
	_, err5 := c.RunReadOnly(t.Context(), hostshell.Script{Body: "cat", InlineStdin: []byte("x")})

	_, err6 := c.RunReadOnly(t.Context(), hostshell.Script{Body: "cat", Stdin: strings.NewReader("x")})
	for i, err := range []error{err1, err2, err3, err4, err5, err6} {
		if f := fault.Of(err); f == nil || f.ExitStatus != fault.HostKey || !strings.Contains(f.Hint, "SHA256:") {
			t.Errorf("%d: err = %v", i+1, err)
		}
	}

	if err := c.PinHostKey(t.Context(), hostkey.ByPrompt); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Run(t.Context(), hostshell.Script{Body: "true"}); err != nil {
		t.Fatal(err)
	}
	if again := o.dial(t); !again.WasPinned {
		t.Error("a confirmed key is not pinned")
	}
}

// The test reads the host key during later key exchanges, so that the race detector reports any unsynchronized write.
func TestHostKeyIsReadDuringLaterKeyExchanges(t *testing.T) {
	c := operator(t, server(t, "RekeyLimit 16K")).confirmed(t)
	done := make(chan error, 1)
	go func() {
		_, err := c.Run(t.Context(), hostshell.Script{Body: "head -c 200000 /dev/zero | tr '\\0' x"})
		done <- err
	}()

	for {
		select {
		case err := <-done:
			if err != nil {
				t.Error(err)
			}
			return
		default:
			if k := c.SeenHostKey(); k.Key == nil || !c.IsHostKeyStillPinned() {
				t.Fatal("the connection lost its host key")
			}
		}
	}
}

func TestChangedKeyStopsConnection(t *testing.T) { // R2
	s := server(t, "")
	o := operator(t, s)
	_, other := mustKey(t)
	if err := o.pins.Set(t.Context(), hostkey.ServerID{Name: o.params.Config.KnownHostsName()}, other, hostkey.ByPrompt); err != nil {
		t.Fatal(err)
	}
	_, err := fleetssh.Dial(t.Context(), o.params)
	if f := fault.Of(err); f == nil || f.ExitStatus != fault.HostKey || !strings.Contains(f.Msg, "host key changed: ") {
		t.Fatalf(`Dial: got %v, want a fault with exit fault.HostKey and message containing "host key changed: "`, err)
	}
}

func mustKey(t *testing.T) (ssh.Signer, ssh.PublicKey) {
	t.Helper()
	s := server(t, "")
	pub, _, _, _, err := ssh.ParseAuthorizedKey([]byte(s.HostKey()))
	if err != nil {
		t.Fatal(err)
	}
	return nil, pub
}

func TestScriptsReturnOutputAndExitStatus(t *testing.T) {
	c := operator(t, server(t, "")).confirmed(t)
	var pid string
	noise := make([]byte, 300<<10)
	rand.Read(noise)

	for _, tc := range []struct {
		name string
		s    hostshell.Script
		want string
		exit int
		err  string
	}{
		{
			name: "arguments are exact",
			s:    hostshell.Script{Body: `printf '<%s>' "$@"`, Args: []string{"a b", "it's", "$HOME", "new\nline", "", "é\\"}},
			want: "<a b><it's><$HOME><new\nline><><é\\>",
		},
		{
			name: "exit status and standard error",
			s:    hostshell.Script{Body: "echo out; echo first >&2; echo why >&2; exit 7"},
			want: "out\n",
			exit: 7,
			err:  "why",
		},
		{name: "binary input comes back", s: hostshell.Script{Body: "cat", Stdin: bytes.NewReader(noise)}, want: string(noise)},
		{name: "small input comes back", s: hostshell.Script{Body: "cat", InlineStdin: noise[:5000]}, want: string(noise[:5000])},
		{name: "input that looks like an option", s: hostshell.Script{Body: "cat", InlineStdin: []byte("-----BEGIN")}, want: "-----BEGIN"},
		{name: "small input not read", s: hostshell.Script{Body: "echo x; exit 3", InlineStdin: noise[:5000]}, want: "x\n", exit: 3, err: "exit status 3"},
		{name: "the shell goes on after exit", s: hostshell.Script{Body: "echo $$"}, want: "PID"},
		{name: "and is the same one", s: hostshell.Script{Body: "echo $$"}, want: "PID"},
		{name: "no input is empty", s: hostshell.Script{Body: "cat"}},
		{name: "no newline at the end", s: hostshell.Script{Body: "printf x"}, want: "x"},
		{name: "newlines at the end stay", s: hostshell.Script{Body: `printf 'x\n\n'`}, want: "x\n\n"},
		{name: "input not read", s: hostshell.Script{Body: "true", Stdin: bytes.NewReader(noise)}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r, err := c.Run(t.Context(), tc.s)
			if err != nil {
				t.Fatal(err)
			}

			if tc.want == "PID" {
				if pid == "" {
					pid = string(r.Stdout)
				}
				tc.want = pid
			}
			if string(r.Stdout) != tc.want || r.ExitCode != tc.exit || tc.exit != 0 && r.Err().Error() != tc.err {
				t.Errorf("stdout %.80q, exit %d, stderr %q", r.Stdout, r.ExitCode, r.StderrTail)
			}
		})
	}

	r, err := c.Run(t.Context(), hostshell.Script{Body: "head -c 100000 /dev/zero", MaxStdout: 1000})
	if err != nil || len(r.Stdout) != 1000 || !r.StdoutTruncated || r.ExitCode != 0 {
		t.Errorf("%d bytes, truncated %v, %v", len(r.Stdout), r.StdoutTruncated, err)
	}

	if _, err := c.Run(t.Context(), hostshell.Script{Body: "exec sleep 60", Timeout: 50 * time.Millisecond}); fault.Of(err) == nil ||
		fault.Of(err).Code != "timeout" {
		t.Errorf("err = %v", err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(50*time.Millisecond, cancel)
	if _, err := c.Run(ctx, hostshell.Script{Body: "exec sleep 60"}); !errors.Is(err, context.Canceled) {
		t.Errorf("err = %v", err)
	}
}

// TestScriptsWithForcedCommandsAndNoise runs scripts with start-up files and forced
// commands that disturb the channel.
func TestScriptsWithForcedCommandsAndNoise(t *testing.T) {
	for name, wrapper := range map[string]string{
		"text before ours":    `echo welcome; printf 'no newline'; exec sh -c "$SSH_ORIGINAL_COMMAND"`,
		"text after ours":     `sh -c "$SSH_ORIGINAL_COMMAND"; r=$?; echo bye; exit $r`,
		"status swallowed":    `sh -c "$SSH_ORIGINAL_COMMAND"; exit 0`,
		"elsewhere than home": `cd /; exec sh -c "$SSH_ORIGINAL_COMMAND"`,
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "wrapper")
			if err := os.WriteFile(file, []byte("#!/bin/sh\n"+wrapper+"\n"), 0o755); err != nil {
				t.Fatal(err)
			}
			c := operator(t, server(t, "ForceCommand "+file)).confirmed(t)
			r, err := c.Run(t.Context(), hostshell.Script{Body: "cat; exit 5", InlineStdin: []byte("x\ny")})
			if err != nil || string(r.Stdout) != "x\ny" || r.ExitCode != 5 {
				t.Fatalf(`Run: got %+v, error %v; want "x\ny" and exit 5`, r, err)
			}
		})
	}
}

// TestEndedIdleShellIsReplaced kills the shell between two scripts.
func TestEndedIdleShellIsReplaced(t *testing.T) {
	c := operator(t, server(t, "")).confirmed(t)
	for range 20 {
		r, err := c.Run(t.Context(), hostshell.Script{Body: "echo $$"})
		if err != nil {
			t.Fatal(err)
		}

		pid, err := strconv.Atoi(strings.TrimSpace(string(r.Stdout)))
		if err != nil {
			t.Fatal(err)
		}

		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		if r, err := c.Run(t.Context(), hostshell.Script{Body: "echo $$"}); err != nil || string(r.Stdout) == fmt.Sprintln(pid) {
			t.Fatalf("Run: got %+v, error %v; want a new shell", r, err)
		}
	}
}

func TestUploadBySFTPOrCat(t *testing.T) {
	data := make([]byte, 3<<20+17)
	rand.Read(data)
	noSFTP := filepath.Join(t.TempDir(), "wrapper")
	if err := os.WriteFile(noSFTP,
		[]byte("#!/bin/sh\ncase $SSH_ORIGINAL_COMMAND in *sftp*) exit 1;; esac\nexec sh -c \"$SSH_ORIGINAL_COMMAND\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}

	for name, extra := range map[string]string{"sftp": "", "cat": "ForceCommand " + noSFTP} {
		t.Run(name, func(t *testing.T) {
			c := operator(t, server(t, extra)).confirmed(t)
			target := filepath.Join(t.TempDir(), "a file")
			var last int64
			how, err := c.Upload(t.Context(), target, bytes.NewReader(data), int64(len(data)), func(n int64) { last = n })
			if err != nil || how != name || last != int64(len(data)) {
				t.Fatalf("Upload: got how %v, last %v, error %v; want the method of this case and progress up to the full size", how, last, err)
			}

			got, err := os.ReadFile(target)
			if err != nil || sha256.Sum256(got) != sha256.Sum256(data) {
				t.Fatal("other bytes arrived", err)
			}

			if st, _ := os.Stat(target); st.Mode().Perm() != 0o600 {
				t.Errorf("os.Stat(target): got %v, want mode 0600", st.Mode())
			}
			if _, err := c.Upload(t.Context(), "/nonexistent/x", bytes.NewReader(data), int64(len(data)), nil); err == nil {
				t.Error("an upload to a missing directory succeeded")
			}
		})
	}
}

func TestStreamAndUnixChannelCarryData(t *testing.T) {
	c := operator(t, server(t, "")).confirmed(t)
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			io.Copy(conn, conn)
			conn.Close()
		}
	}()

	channel, err := c.DialUnix(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}

	stream, err := c.OpenScriptStream(t.Context(), hostshell.Script{Body: "exec cat"})
	if err != nil {
		t.Fatal(err)
	}

	for name, conn := range map[string]net.Conn{"channel": channel, "stream": stream} {
		if _, err := conn.Write([]byte("hello")); err != nil {
			t.Fatalf("Write failed: name %v, %v", name, err)
		}
		buf := make([]byte, 5)
		if _, err := io.ReadFull(conn, buf); err != nil || string(buf) != "hello" {
			t.Fatalf(`io.ReadFull(conn, buf): got name %v, buf %q, error %v; want buf "hello" and no error`, name, string(buf), err)
		}
		conn.Close()
	}
}

// closedPort returns a port on which nothing listens, and which no other test can take.
func closedPort(t *testing.T) int {
	t.Helper()
	addr, err := port.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	return int(netip.MustParseAddrPort(addr).Port())
}

func TestConnectionErrorsNameCause(t *testing.T) {
	o := operator(t, server(t, ""))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	silent := l.Addr().(*net.TCPAddr).Port // the kernel accepts connections, but nothing answers
	defer l.Close()

	refused := closedPort(t)
	wrongKey := filepath.Join(t.TempDir(), "none")
	for name, c := range map[string]struct {
		change func(*sshconfig.Config)
		words  string
	}{
		"refused port": {func(c *sshconfig.Config) { c.Port = refused }, "connection refused"},
		"wrong key":    {func(c *sshconfig.Config) { c.IdentityFiles = []string{wrongKey} }, "cannot log in to"},
	} {
		p, conf := o.params, *o.params.Config
		c.change(&conf)
		p.Config = &conf
		_, err := fleetssh.Dial(t.Context(), p)
		if f := fault.Of(err); f == nil || f.ExitStatus != fault.Unreachable || !strings.Contains(f.Msg, c.words) {
			t.Errorf("%s: Dial: got %v, want a fault with exit fault.Unreachable and message containing %q", name, err, c.words)
		}
	}

	p, conf := o.params, *o.params.Config
	conf.Port = silent
	p.Config = &conf

	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()

	if _, err := fleetssh.Dial(ctx, p); fault.Of(err) == nil || fault.Of(err).ExitStatus != fault.Unreachable {
		t.Errorf("silent port: %v", err)
	}
}
