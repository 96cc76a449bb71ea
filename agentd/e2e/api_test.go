//go:build integration

package e2e

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

func TestNoSecretInArgvEnvironmentOrLog(t *testing.T) { // R1, R31, R39
	tier.NeedLinux(t)
	t.Parallel()
	m, p, doc := installed(t)
	m.start()
	p.Await(t, "generation 2", func(s seen) bool { return isCheckIn(s) && s.Generation == 2 })

	tok, err := m.Token(ctx(t), false)
	if err != nil {
		t.Fatal(err)
	}

	c := m.client()
	s, err := c.CreateSession(ctx(t), wire.SessionRequest{
		Argv: []string{"sh", "-c", "sleep 1000; : argument-of-mine"},
		Env:  map[string]string{"PRIVATE": "value-of-mine"},
	})
	if err != nil {
		t.Fatal(err)
	}

	var current, rec struct{ Secret, Token string }
	for name, into := range map[string]any{"/credential": &current, "/sessions/" + s.ID + "/record": &rec} {
		b, err := os.ReadFile(m.data + name)
		if err == nil {
			err = json.Unmarshal(b, into)
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	secrets := []string{doc.Secret, current.Secret, tok.Reveal(), rec.Token}
	for _, x := range secrets {
		if len(x) < 20 {
			t.Fatalf("a secret of %d characters", len(x))
		}
	}

	lock, err := os.ReadFile(m.data + "/sessions/" + s.ID + "/lock")
	if err != nil {
		t.Fatal(err)
	}

	for _, pid := range []string{fmt.Sprint(m.cmd.Process.Pid), strings.TrimSpace(string(lock)), fmt.Sprint(s.PID)} {
		for _, f := range []string{"cmdline", "environ"} {
			b, err := os.ReadFile("/proc/" + pid + "/" + f)
			if err != nil {
				t.Fatal(err)
			}

			for _, x := range secrets {
				if bytes.Contains(b, []byte(x)) {
					t.Errorf("the %s of process %s contains a secret", f, pid)
				}
			}

			if pid != fmt.Sprint(s.PID) && (bytes.Contains(b, []byte("of-mine"))) {
				t.Errorf("the %s of process %s contains the command's argv or environment", f, pid)
			}
		}
	}

	var log []byte
	m.waitFor("the log to name the session", func() bool { // agentd writes its log with a delay
		log, err = os.ReadFile(m.data + "/log/agentd.log")
		return err == nil && bytes.Contains(log, []byte(s.ID))
	})

	for _, x := range append(secrets, "of-mine", "sleep", strings.Repeat("ab", 16)) {
		if bytes.Contains(log, []byte(x)) || strings.Contains(m.log.String(), x) {
			t.Error("the log contains private data")
		}
	}

	// No file in the data directory is readable by other accounts.
	filepath.WalkDir(m.data, func(path string, d os.DirEntry, err error) error {
		if err != nil || path == m.data+"/v" {
			return filepath.SkipDir
		}
		st, err := os.Lstat(path)
		if err == nil && st.Mode().Type() != os.ModeSymlink && st.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v", path, st.Mode())
		}
		return nil
	})

	for _, f := range []string{"tcp", "tcp6"} { // agentd must not listen on TCP
		b, _ := os.ReadFile("/proc/" + fmt.Sprint(m.cmd.Process.Pid) + "/net/" + f)
		links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", m.cmd.Process.Pid))
		for _, l := range links {
			to, _ := os.Readlink(l)
			inode := strings.TrimSuffix(strings.TrimPrefix(to, "socket:["), "]")
			for line := range strings.Lines(string(b)) {
				if fields := strings.Fields(line); len(fields) > 9 && fields[9] == inode && fields[3] == "0A" {
					t.Errorf("agentd listens on TCP: %s", line)
				}
			}
		}
	}

	c.Signal(ctx(t), s.ID, "KILL")
}

func TestEveryPathWithoutTokenGetsSame401(t *testing.T) { // R31
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	p.Await(t, "a check", isCheckIn)

	get := func(path, tok string) (int, string) {
		tr := &http.Transport{DisableKeepAlives: true, DialContext: m.dialHTTP}
		req, err := http.NewRequestWithContext(ctx(t), "GET", "http://agent"+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		if tok != "" {
			req.Header.Set("Authorization", "Bearer "+tok)
		}

		resp, err := tr.RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()

		b, _ := io.ReadAll(resp.Body)
		return resp.StatusCode, string(b)
	}

	for _, path := range []string{"/", "/v1/status", "/v1/nothing", "/v1/sessions/s_aaaaaaaaaa", "/v1/tokens"} {
		for _, tok := range []string{"", "fa_wrong"} {
			if code, body := get(path, tok); code != 401 || body != `{"error":{"code":"unauthorized"}}`+"\n" {
				t.Errorf("%s: request without a valid token: got code %d, body %s; want the standard 401 response", path, code, body)
			}
		}
	}

	tok := strings.TrimSpace(m.must("", "token"))
	if code, _ := get("/v1/status", tok); code != 200 {
		t.Fatalf("status %d with a token", code)
	}

	if code, body := get("/v1/nothing", tok); code != 404 || !strings.Contains(body, "not_found") {
		t.Fatalf(`get("/v1/nothing", tok): got code %v, body %q; want code 404 and body containing "not_found"`, code, body)
	}

	m.must("", "token", "revoke", "--all")
	if code, _ := get("/v1/status", tok); code != 401 {
		t.Fatalf("status %d with a revoked token", code)
	}

	tok = strings.TrimSpace(m.must("", "token"))
	m.kill()
	m.start()
	if code, _ := get("/v1/status", tok); code != 401 {
		t.Fatalf("status %d: a token is still valid after agentd restarted", code)
	}

	for _, s := range []string{"agent.sock", "mint.sock"} {
		if st, err := os.Stat(m.run + "/" + s); err != nil || st.Mode().Perm() != 0o600 {
			t.Fatalf(`os.Stat(m.run + "/" + s): got mode %v, error %v; want mode 0600 and no error`, st.Mode(), err)
		}
	}

	if st, err := os.Stat(m.run); err != nil || st.Mode().Perm() != 0o700 {
		t.Fatalf("os.Stat(m.run): got mode %v, error %v; want mode 0700 and no error", st.Mode(), err)
	}
}

func (m *machine) dialHTTP(ctx context.Context, _, _ string) (net.Conn, error) { return m.Dial(ctx) }

func TestLogsCanBeReadAndFollowed(t *testing.T) {
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	p.Await(t, "a check", isCheckIn)
	c := m.client()
	var tail bytes.Buffer
	m.waitFor("log lines", func() bool {
		tail.Reset()
		return c.Logs(ctx(t), 2, &tail) == nil && bytes.Count(tail.Bytes(), []byte("\n")) == 2
	})

	// Following the log returns each line once, even if agentd restarts.
	got := &output{}
	fctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	notice := func(text string) {
		if strings.Contains(text, "missing") {
			t.Errorf(`text = %q, want text without "missing"`, text)
		}
	}

	go func() { done <- c.FollowLogs(fctx, 1000, notice, got) }()
	m.waitFor("the first lines", func() bool { return got.String() != "" }) // FollowLogs does not repeat its first request
	for what, do := range map[string]func(){
		"drained":   func() { c.Drain(ctx(t)); c.Undrain(ctx(t)) },
		"restarted": func() { c.Restart(ctx(t)) },
		"killed":    func() { m.kill(); m.start() },
	} {
		before := len(got.String())
		do()
		m.waitFor("the log of an agent that was "+what, func() bool {
			text := got.String()
			return len(text) > before && text == read(t, m.data+"/"+agentpath.LogFile)
		})
	}

	cancel()
	<-done
}

func TestBridgeRelaysToSocket(t *testing.T) { // R32
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	p.Await(t, "a check", isCheckIn)
	out := m.must("POST /v1/tokens HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 0\r\n\r\n", "bridge", "--mint")
	if !strings.HasPrefix(out, "HTTP/1.1 200") || !strings.Contains(out, `"token":"fa_`) {
		t.Fatalf(`got output %q, want text starting with "HTTP/1.1 200" and containing '"token":"fa_'`, out)
	}
}

// getStatus sends one request on a new connection, without retries. It calls wait() after
// connecting and before sending.
func getStatus(network, addr, token string, wait func()) (*http.Response, error) {
	c, err := net.Dial(network, addr)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	if wait != nil {
		wait()
	}

	c.SetDeadline(time.Now().Add(time.Minute))
	host := "agent"
	if network == "tcp" {
		host = addr
	}

	if _, err := fmt.Fprintf(c, "GET /v1/status HTTP/1.1\r\nHost: %s\r\nAuthorization: Bearer %s\r\n\r\n", host, token); err != nil {
		return nil, err
	}

	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return nil, err
	}

	_, err = io.Copy(io.Discard, resp.Body)
	return resp, err
}
