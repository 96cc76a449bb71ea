package ssh_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/fault"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// The error names the program that runs instead of a shell, and its output.
func TestErrorNamesWhatRunsInsteadOfShell(t *testing.T) {
	tier.Slow(t)
	sftpServer := "/usr/lib/openssh/sftp-server"
	if _, err := os.Stat(sftpServer); err != nil {
		t.Skipf("no sftp server: %v", err)
	}

	for name, c := range map[string]struct{ forced, code, words string }{
		"sftp inside sshd":  {"internal-sftp", "sftp_only", "transfer files, but not to run commands"},
		"sftp beside sshd":  {sftpServer, "sftp_only", "transfer files, but not to run commands"},
		"nothing":           {"/bin/false", "no_shell", "printed nothing"},
		"a notice":          {"echo no entry here", "no_shell", `printed "no entry here"`},
		"a complaint":       {"echo out of order >&2", "no_shell", `printed "out of order"`},
		"a menu that waits": {"echo 1. restart; read choice", "shell_not_ready", `printed "1. restart"`},
		"endless text":      {"yes", "no_shell", "prints endless output"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			conn := operator(t, server(t, "ForceCommand "+c.forced)).confirmed(t)
			_, err := conn.Run(t.Context(), hostshell.Script{Body: "true", Timeout: 30 * time.Second})
			if f := fault.Of(err); f == nil || f.Code != c.code || f.ExitStatus != fault.Refused || !strings.Contains(f.Msg, c.words) || f.Hint == "" {
				t.Errorf("Run: got %v, want a refusal with this case's code and message, and a hint", err)
			}
		})
	}
}

func TestServerWithOneSessionIsSupported(t *testing.T) {
	c := operator(t, server(t, "MaxSessions 1")).confirmed(t)
	content := make([]byte, 3<<20)
	rand.Read(content)
	path := filepath.Join(t.TempDir(), "x")
	if how, err := c.Upload(t.Context(), path, bytes.NewReader(content), int64(len(content)), nil); err != nil || how != "sftp" {
		t.Fatalf(`Upload: got how %s, error %v; want how "sftp" and no error`, how, err)
	}
	shellOf := func() string {
		t.Helper()
		b, err := c.RunForOutput(t.Context(), hostshell.Script{Body: "echo $$"})
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	first := shellOf()

	// Scripts that start at the same time run one after the other.
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			b, err := c.RunForOutput(t.Context(), hostshell.Script{Body: "sleep 0.02; echo $1", Args: []string{strconv.Itoa(i)}})
			if err != nil || string(b) != fmt.Sprintln(i) {
				t.Errorf("RunForOutput: got %q, error %v; want the number that was echoed", b, err)
			}
		})
	}
	wg.Wait()

	// An upload uses the idle shell and leaves it open.
	path += "2"
	if how, err := c.Upload(t.Context(), path, bytes.NewReader(content), int64(len(content)), nil); err != nil || how != "cat" {
		t.Fatalf(`Upload: got how %s, error %v; want how "cat" and no error`, how, err)
	}
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, content) {
		t.Errorf("%d bytes arrived: %v", len(got), err)
	}
	// A failed upload does not disturb the next script.
	if _, err := c.Upload(t.Context(), "/nonexistent/x", bytes.NewReader(content), int64(len(content)), nil); err == nil {
		t.Error("an upload to a missing directory succeeded")
	}
	if again := shellOf(); again != first {
		t.Errorf("shell %s, then %s", first, again)
	}

	// Each stream has its own connection.
	var streams []net.Conn
	for range 3 {
		s, err := c.OpenScriptStream(t.Context(), hostshell.Script{Body: "exec cat"})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		streams = append(streams, s)
	}

	for i, s := range streams {
		word := fmt.Sprintf("word %d", i)
		io.WriteString(s, word)
		got := make([]byte, len(word))
		if _, err := io.ReadFull(s, got); err != nil || string(got) != word {
			t.Errorf("io.ReadFull(s, got): got %q, error %v; want %v and no error", got, err, word)
		}
	}

	if again := shellOf(); again != first {
		t.Errorf("shell %s, then %s", first, again)
	}

	c.Close()
	if _, err := io.ReadAll(streams[0]); err != nil && !errors.Is(err, io.EOF) {
		t.Logf("a stream ended with its connection: %v", err)
	}
}

func TestErrorForServerWithoutSessions(t *testing.T) {
	c := operator(t, server(t, "MaxSessions 0")).confirmed(t)
	_, err := c.Run(t.Context(), hostshell.Script{Body: "true"})
	if f := fault.Of(err); f == nil || f.Code != "no_session" || !strings.Contains(f.Hint, "MaxSessions") {
		t.Errorf(`Run: got %v, want a fault with code "no_session" and hint containing "MaxSessions"`, err)
	}
}

func listen(t *testing.T, path string) string {
	t.Helper()
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return path
}

// The SSH server refuses the channel in the same way for every cause, so fleet must find the cause itself.
func TestWhyRefusedFindsCause(t *testing.T) {
	short, err := os.MkdirTemp("/tmp", "why")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(short) })

	deep := filepath.Join(short, strings.Repeat("long", 20), strings.Repeat("path", 20))
	if err := os.MkdirAll(deep, 0o700); err != nil {
		t.Fatal(err)
	}

	dead := filepath.Join(short, "dead")
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}

	if err := unix.Bind(fd, &unix.SockaddrUnix{Name: dead}); err != nil {
		t.Fatal(err)
	}

	unix.Close(fd)
	for name, tc := range map[string]struct {
		config string
		path   string
		listen bool
		want   fleetssh.ChannelRefusal
	}{
		"no socket":                  {path: short + "/none", want: fleetssh.RefusedSocketMissing},
		"a socket nobody listens on": {path: dead, want: fleetssh.RefusedSocketMissing},
		"a long path":                {path: deep + "/s", want: fleetssh.RefusedPathTooLong},
		"forbidden":                  {config: "AllowStreamLocalForwarding no", path: short + "/1", listen: true, want: fleetssh.RefusedForbidden},
		"all forwarding forbidden":   {config: "DisableForwarding yes", path: short + "/2", listen: true, want: fleetssh.RefusedForbidden},
		"forbidden, and one session": {
			config: "AllowStreamLocalForwarding no\nMaxSessions 1",
			path:   short + "/3",
			listen: true,
			want:   fleetssh.RefusedForbidden,
		},
	} {
		t.Run(name, func(t *testing.T) {
			if tc.listen {
				listen(t, tc.path)
			}
			c := operator(t, server(t, tc.config)).confirmed(t)
			_, err := c.DialUnix(t.Context(), tc.path)
			if err == nil {
				t.Fatal("the server did not refuse the channel")
			}
			if why, err := c.DiagnoseChannelRefusal(t.Context(), tc.path, err); why != tc.want || err != nil {
				t.Errorf("DiagnoseChannelRefusal: got why %s, error %v; want why %v and no error", why, err, tc.want)
			}
		})
	}

	t.Run("exhausted", func(t *testing.T) {
		path := listen(t, short+"/4")
		s := server(t, "")
		c := operator(t, s).confirmed(t)

		// Limit the open files of the server process for this connection.
		b, err := c.RunForOutput(t.Context(), hostshell.Script{Body: `echo $PPID`})
		if err != nil {
			t.Fatal(err)
		}

		pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
		if err != nil {
			t.Fatal(err)
		}

		if err := unix.Prlimit(pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 64, Max: 64}, nil); err != nil {
			t.Fatal(err)
		}

		for {
			if _, err = c.DialUnix(t.Context(), path); err != nil {
				break
			}
		}

		if refused := new(ssh.OpenChannelError); !errors.As(err, &refused) {
			t.Fatalf("dial: got %v, want a refusal", err)
		}
		if why, err := c.DiagnoseChannelRefusal(t.Context(), path, err); why != fleetssh.RefusedExhausted || err != nil {
			t.Errorf("DiagnoseChannelRefusal: got why %s, error %v; want why %v and no error", why, err, fleetssh.RefusedExhausted)
		}
	})
}

func readAll(c net.Conn, b []byte) bool {
	_, err := io.ReadFull(c, b)
	return err == nil
}

// If the server hangs up because too many logins are in progress, fleet tries again.
func TestLoginIsRetriedWhenServerIsBusy(t *testing.T) {
	s := server(t, "MaxStartups 1")
	o := operator(t, s)
	o.confirmed(t).Close()

	hold := func() net.Conn {
		t.Helper()
		for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
			c, err := net.Dial("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(s.Port())))
			if err != nil {
				t.Fatal(err)
			}
			c.SetReadDeadline(time.Now().Add(10 * time.Second))
			// If the server does not identify itself, the previous login is still in progress, so
			// try again.
			if got := make([]byte, 4); readAll(c, got) && string(got) == "SSH-" {
				return c
			}
			c.Close()
		}

		t.Fatal("the server accepts no login")
		return nil
	}

	first := hold()
	o.params.Notef = func(format string, args ...any) {
		if strings.Contains(fmt.Sprintf(format, args...), "trying again") {
			first.Close()
		}
	}
	o.dial(t).Close()

	second := hold()
	defer second.Close()
	_, err := fleetssh.Dial(t.Context(), o.params)
	if f := fault.Of(err); f == nil || f.Code != "hung_up" || !strings.Contains(f.Hint, "MaxStartups") {
		t.Errorf(`Dial: got %v, want a fault with code "hung_up" and hint containing "MaxStartups"`, err)
	}

	o.params.NoRetry = true // as for a further login (R32)
	o.params.Notef = func(format string, args ...any) {
		if note := fmt.Sprintf(format, args...); strings.Contains(note, "trying again") {
			t.Errorf("with NoRetry: %s", note)
		}
	}
	if _, err := fleetssh.Dial(t.Context(), o.params); fault.CodeOf(err) != "hung_up" {
		t.Errorf(`with NoRetry: got %v, want the code "hung_up"`, err)
	}
}

// fleet itself must refuse the directory, because the bridge program of an older agentd does not
// check who serves the socket in /tmp.
func TestForeignSocketDirectoryIsRefused(t *testing.T) {
	own, data := t.TempDir(), t.TempDir()
	link := fmt.Sprintf("%stest-%d", agentpath.TmpRuntimeDirPrefix, os.Getpid()) // another account can create such a link
	if err := os.Symlink(own, link); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.Remove(link) })

	listen(t, link+"/"+agentpath.AgentSocket)
	c := operator(t, server(t, "")).confirmed(t)
	_, err := fleetssh.NewAgentdDialer(c, agentpath.Dirs{Data: data, Runtime: link}, "m", nil).Dial(t.Context())
	if f := fault.Of(err); f == nil || f.Code != "foreign_socket" {
		t.Errorf(`Dial: got %v, want a fault with code "foreign_socket"`, err)
	}
}
