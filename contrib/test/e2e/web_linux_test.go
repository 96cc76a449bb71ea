//go:build integration

package e2e

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/creack/pty"
)

func TestWebNamesCertificateThatBrowserSees(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	r := w.run("fleet", "web")
	browser := &http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	resp, err := browser.Get(strings.TrimSpace(r.out))
	if err != nil {
		t.Fatalf("Get failed: %v, %v", err, r)
	}
	defer resp.Body.Close()

	page, _ := io.ReadAll(resp.Body)
	seen := fmt.Sprintf("%x", sha256.Sum256(resp.TLS.PeerCertificates[0].Raw))
	if !strings.Contains(string(page), "Sign in as dana") || !strings.Contains(r.err, seen) || strings.Contains(r.err, "█") {
		t.Errorf("the browser sees %s and %s, after %s", seen, page, r)
	}

	cmd := w.cmd(t.Context(), "fleet", "web")
	terminal, err := pty.Start(cmd)
	if err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer terminal.Close()

	if shown, _ := io.ReadAll(terminal); !strings.Contains(string(shown), "█▄▄▄") {
		t.Errorf("no QR code on a terminal: %s", shown)
	}
}
