//go:build integration

package e2e

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/textproto"
	"strings"
	"sync"
	"testing"
)

// inbox runs a mail server and a webhook, and returns their addresses and everything that they receive.
func (w *world) inbox() (smtp, hook string, got *lockedBuffer) {
	got = &lockedBuffer{}
	var wg sync.WaitGroup
	w.t.Cleanup(wg.Wait)

	listen := func() net.Listener {
		l, err := net.Listen("tcp", net.JoinHostPort(w.lab.PlaneAddr(), "0"))
		if err != nil {
			w.t.Fatal(err)
		}
		w.t.Cleanup(func() { l.Close() })
		return l
	}

	mail, web := listen(), listen()
	wg.Go(func() {
		http.Serve(web, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { io.Copy(got, r.Body) }))
	})
	wg.Go(func() {
		for c, err := mail.Accept(); err == nil; c, err = mail.Accept() {
			receiveMail(textproto.NewConn(c), got)
		}
	})

	return mail.Addr().String(), web.Addr().String(), got
}

func receiveMail(c *textproto.Conn, to io.Writer) {
	defer c.Close()
	c.PrintfLine("220 ready")
	for line, err := c.ReadLine(); err == nil && line != "QUIT"; line, err = c.ReadLine() {
		if line == "DATA" {
			c.PrintfLine("354 go on")
			io.Copy(to, c.DotReader())
		}
		c.PrintfLine("250 ok")
	}
	c.PrintfLine("221 bye")
}

// Both example scripts, mail.sh and webhook.sh, run under the plane's hardened unit and report the events of a real
// agent.
func TestOperatorIsNotifiedOfProblemsByMailAndWebhook(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	smtp, hook, got := w.inbox()

	h := w.hardenedPlane(fmt.Sprintf(
		`ExecStart=/usr/bin/planed serve --data /var/lib/fleet --test-floor 200ms --check-interval 500ms --metrics-listen 127.0.0.1:9464 --notify /usr/bin/both.sh
Environment=NOTIFY_SMTP=smtp://%s NOTIFY_FROM=fleet@example.com NOTIFY_TO=ops@example.com NOTIFY_URL=http://%s/`, smtp, hook),
		map[string]string{
			"../../notify/mail.sh":    "/usr/bin/mail.sh",
			"../../notify/webhook.sh": "/usr/bin/webhook.sh",
			"testdata/notify-both.sh": "/usr/bin/both.sh",
		})

	hear := func(event, summary string) {
		t.Helper()
		w.poll(event, func() error {
			if all := got.String(); !strings.Contains(all, "Subject: fleet: "+summary) || !strings.Contains(all, `"event":"`+event+`"`) {
				return fmt.Errorf("received %s\n%s", all, w.sh(h, "root", "journalctl -u planed -n 5"))
			}
			return nil
		})
	}

	w.install(h, "dana", "box")
	w.must("fleet", "order", "submit", "box", "--id", "backup", "--sign-key", w.lab.KeyPath(), "--", "sh", "-c", "exit 3")
	hear("order.failed", "order backup failed on box: exit code 3")
	w.must("fleet", "exec", "box", "--", "sh", "-c", `echo report_sessions=yes >"$FLEET_FACTS/sessions"`)
	w.must("fleet", "exec", "-t", "--detach", "--name", "confidential", "box", "--", "sh", "-c", `printf '\a'; exec cat`)
	hear("machine.sessions", "box: 1 session is waiting for input")
	if overview := w.must("fleet", "overview"); !strings.Contains(overview, "box: 1 session is waiting") || strings.Contains(got.String(), "confidential") {
		t.Errorf("overview:\n%s\nreceived:\n%s", overview, got.String())
	}

	if faults := w.run("fleet", "overview", "--check").out + w.sh(h, "root",
		"curl -s http://127.0.0.1:9464/metrics | grep ^fleet_machines"); strings.Contains(faults, "session") {
		t.Errorf("a waiting session counts as a fault:\n%s", faults)
	}

	w.must("fleet", "kill", "box", "confidential")
	w.sh(h, "root", "chmod -x /usr/bin/webhook.sh")
	w.must("fleet", "drain", "box")
	w.nothing(h, "root", "planed status --data /var/lib/fleet | grep -q 'program failed: .*webhook.sh' || echo the status shows no failure")
	w.sh(h, "root", "chmod +x /usr/bin/webhook.sh")
	hear("machine.blocked", "box is blocked: draining")
	w.must("fleet", "stop", "box")
	hear("machine.absent", "box is absent")

	w.poll("the metrics", func() error {
		out := w.sh(h, "root", "curl -s http://127.0.0.1:9464/metrics | grep ^fleet_machines_by")
		if !strings.Contains(out, `{presence="absent"} 1`) || !strings.Contains(out, `{code="draining"} 1`) || !strings.Contains(out, `{state="silent"} 0`) {
			return fmt.Errorf("got %s", out)
		}
		return nil
	})

	w.sh(h, "root", "systemctl restart planed")
	w.must("fleet", "start", "box")
	hear("machine.returned", "box has returned")
	if n := strings.Count(got.String(), `"event":"order.failed"`); n != 1 {
		t.Errorf("the order was reported %d times", n)
	}

	if r := w.run("planed", append(w.args, "--notify", "/bin/echo hello")...); r.exit != 2 || !strings.Contains(r.err, "without arguments") {
		t.Errorf("a program with arguments: %s", r)
	}
}
