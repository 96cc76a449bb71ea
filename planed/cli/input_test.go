//go:build integration

package cli_test

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// edit changes the file of the store while the plane is stopped.
func edit(t *testing.T, dir string, f func(tx *bbolt.Tx) error) {
	t.Helper()
	db, err := bbolt.Open(filepath.Join(dir, "plane.db"), 0o600, &bbolt.Options{Timeout: 5 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Update(f); err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestNewerStoreIsRefusedUnchanged(t *testing.T) {
	t.Parallel()
	p := initPlane(t, filepath.Join(t.TempDir(), "data"))
	file := filepath.Join(p.dir, "plane.db")

	edit(t, p.dir, func(tx *bbolt.Tx) error {
		meta := tx.Bucket([]byte("meta"))
		later := bytes.Clone(meta.Get([]byte("format")))
		later[len(later)-1] = 99
		return meta.Put([]byte("format"), later)
	})

	before, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	for _, args := range [][]string{{"serve", "--listen", "127.0.0.1:0"}, {"check"}, {"backup", filepath.Join(t.TempDir(), "copy.db")}, {"recover-owner"}} {
		args = append([]string{args[0], "--data", p.dir}, args[1:]...)
		if _, errOut, exit := planed(t, args...); exit != fault.Failure || !strings.Contains(errOut, "newer planed") {
			t.Errorf("planed %s: %d %s", args[0], exit, errOut)
		}
	}

	if after, err := os.ReadFile(file); err != nil || !bytes.Equal(before, after) {
		t.Error("the file was changed", err)
	}
}

func TestInvalidInvitationsGetSameAnswer(t *testing.T) { // R8
	t.Parallel()
	p := newPlane(t)
	owner := p.owner()
	inv, err := owner.Invite(t.Context(), wire.PersonRequest{Name: "eve", Role: wire.RoleMember})
	if err != nil {
		t.Fatal(err)
	}

	p.term()
	edit(t, p.dir, func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte("invitation"))
		return b.ForEach(func(k, v []byte) error {
			var r map[string]any
			if err := json.Unmarshal(v, &r); err != nil {
				return err
			}
			r["expires_at"] = time.Now().Add(-time.Second)
			v, err := json.Marshal(r)
			if err != nil {
				return err
			}
			return b.Put(k, v)
		})
	})

	p.start()
	words := map[string]string{}
	for name, invite := range map[string]string{"expired": inv.InvitationSecret, "used": p.invite, "unknown": secret.New("fi_").Reveal()} {
		_, err := p.login(newKey(t), invite)
		f := fault.Of(err)
		if f == nil || f.ExitStatus != fault.NeedPerson {
			t.Errorf("%s: login: got %v, want a fault with exit fault.NeedPerson", name, err)
			continue
		}
		words[f.Msg+f.Hint] = name
	}

	if len(words) != 1 {
		t.Errorf("expired, used and unknown invitations get different answers: %q", words)
	}
}

func TestUnknownFieldsAreIgnoredOnlyInCheckIns(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	key := newKey(t)
	owner, err := p.login(key, p.invite)
	if err != nil {
		t.Fatal(err)
	}

	b := p.newBox()
	b.admit(owner, "web")
	later := strings.Replace(dialIfRunning, `{"name"`, `{"later":{"a":[1,{"b":null}]},"name"`, 1)
	later = strings.Replace(later, `"blockers":[]`, `"later":true,"blockers":[{"code":"x_y","severity":"block","detail":"d","remedy":"r","later":1}]`, 1)
	b.mustCheckIn(later)

	m, err := owner.Machine(t.Context(), b.id)
	if err != nil || m.Lifecycle.State != wire.LifecycleRunning || len(m.Readiness.Blockers) != 1 {
		t.Fatalf("Machine: got %+v, error %v; want Lifecycle.State = wire.LifecycleRunning, 1 entry in Readiness.Blockers and no error", m, err)
	}

	status, out := p.personPost(t, p.session(t, key), wire.PathMachines+"/"+b.id+"/rename", `{"name":"other","froce":true}`)
	if status != http.StatusBadRequest || !strings.Contains(out, "froce") {
		t.Errorf(`personPost: got status %v, output %q; want status 400 and output containing "froce"`, status, out)
	}

	if m, err := owner.Machine(t.Context(), b.id); err != nil || m.Name != "web" {
		t.Errorf(`Machine: got %+v, error %v; want Name = "web" and no error`, m, err)
	}
}

// session opens a login session and returns its secret.
func (p *plane) session(t *testing.T, key ssh.Signer) secret.Text {
	t.Helper()
	c := p.client(secret.Text{})
	ch, err := c.Challenge(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	a, err := c.Login(t.Context(), signed(t, key, ch.Nonce, c.URL()))
	if err != nil {
		t.Fatal(err)
	}
	return secret.FromString(a.SessionToken)
}

// personPost sends a person's request with exactly this body.
func (p *plane) personPost(t *testing.T, token secret.Text, path, body string) (int, string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), "POST", p.url+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}

	req.Header.Set("Authorization", "Bearer "+token.Reveal())
	resp, err := p.machineHTTP().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}

	return resp.StatusCode, string(b)
}

func TestIncompleteAndLargeBodiesAreRefused(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	owner := p.owner()
	b := p.newBox()
	b.admit(owner, "web")
	b.mustCheckIn(dialIfRunning)

	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM([]byte(p.roots))
	for name, v := range map[string]struct {
		head, body string
		status     string // empty: the plane closes the connection without an answer
	}{
		"cut off":              {"Content-Length: 500\r\n", dialIfRunning[:40], ""},
		"cut off chunk":        {"Transfer-Encoding: chunked\r\n", "ff\r\n" + dialIfRunning[:40], ""},
		"cut off document":     {"Content-Length: 40\r\n", dialIfRunning[:40], "400"},
		"said to be oversized": {"Content-Length: 99999999999\r\n", "", "413"},
		"oversized":            {fmt.Sprintf("Content-Length: %d\r\n", wire.MaxCheckInBodyBytes+1), strings.Repeat(" ", wire.MaxCheckInBodyBytes+1), "413"},
		"oversized chunks": {"Transfer-Encoding: chunked\r\n",
			strings.Repeat(fmt.Sprintf("%x\r\n%s\r\n", 4096, strings.Repeat(" ", 4096)), wire.MaxCheckInBodyBytes/4096+2) + "0\r\n\r\n", "413"},
		"deep": {fmt.Sprintf("Content-Length: %d\r\n", 20000), `{"later":` + strings.Repeat("[", 20000-9), "400"},
	} {
		conn, err := tls.Dial("tcp", strings.TrimPrefix(p.url, "https://"),
			&tls.Config{RootCAs: pool, ServerName: "localhost", NextProtos: []string{"http/1.1"}})
		if err != nil {
			t.Fatal(err)
		}

		_ = conn.SetDeadline(time.Now().Add(20 * time.Second))
		b.seq++
		fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s.%s\r\n%s: %s\r\n%s\r\n",
			wire.PathCheckIn, b.id, b.secret.Reveal(), wire.HeaderCheckIn, wire.CheckInHeader{AgentRunID: b.instance, Seq: b.seq, MachineTime: time.Now()}, v.head)
		io.WriteString(conn, v.body) // ignore the error: the plane can refuse the request before it has read everything
		if v.status == "" {
			_ = conn.CloseWrite()
		}

		line, err := bufio.NewReader(conn).ReadString('\n')
		conn.Close()
		if v.status == "" && err == nil && !strings.Contains(line, " 400 ") || v.status != "" && !strings.Contains(line, " "+v.status+" ") {
			t.Errorf("%s: response: got line %q, error %v; want the status of this case", name, line, err)
		}
		b.mustCheckIn(dialIfRunning)
	}

	if m, err := owner.Machine(t.Context(), b.id); err != nil || m.Presence != wire.Present || m.Lifecycle.State != wire.LifecycleRunning {
		t.Errorf("Machine: got %+v, error %v; want Presence = wire.Present, Lifecycle.State = wire.LifecycleRunning and no error", m, err)
	}
	if strings.Contains(p.log.String(), "panic") {
		t.Errorf("plane log: got %v, want no panic", p.log)
	}
}
