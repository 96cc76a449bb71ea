package sshlogin

import (
	"bytes"
	"context"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"
)

// retryDelays are the waits between attempts to log in. An SSH server hangs up before it
// identifies itself if too many logins are in progress (MaxStartups in sshd_config(5)). Such
// logins usually end soon, so it helps to wait and try again.
var retryDelays = []time.Duration{200 * time.Millisecond, 500 * time.Millisecond, time.Second, 2 * time.Second}

// HungUpHint is the hint to show when the server closed the connection on every attempt.
const HungUpHint = "too many logins may be in progress (MaxStartups in the server's sshd_config), or the server refuses connections from the client's address; try again in a moment"

// HungUp is the error for a server that hung up before identifying itself. The Said field holds the last line
// that the server sent.
type HungUp struct{ Said string }

// hungUpPrefix is the start of HungUp's text.
const hungUpPrefix = "it hung up before it identified itself"

func (h *HungUp) Error() string {
	if h.Said == "" {
		return hungUpPrefix
	}
	return hungUpPrefix + " and sent " + strconv.Quote(h.Said)
}

// SaysHungUp reports whether an error message contains HungUp's text. Use it for errors from another process,
// which arrive as plain strings.
func SaysHungUp(message string) bool { return strings.Contains(message, hungUpPrefix) }

// Retry calls try() up to five times, pausing between attempts. It retries only errors for which hungUp()
// returns true, and passes each such error to again() before the next attempt.
func Retry(ctx context.Context, try func() error, hungUp func(error) bool, again func(error)) error {
	for _, wait := range retryDelays {
		err := try()
		if err == nil || !hungUp(err) || !sleepWithJitter(ctx, wait) {
			return err
		}
		again(err)
	}
	return try()
}

// sleepWithJitter waits for about d. It returns false if the context ended.
func sleepWithJitter(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d/2 + rand.N(d))
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// Conn is a connection to an SSH server that records whether the server identified
// itself (RFC 4253, section 4.2), and its signature in the first key exchange.
type Conn struct {
	net.Conn

	mu             sync.Mutex
	firstBytes     []byte // the first bytes from the server, at most maxHead
	sawVersionLine bool
	kexSniffer     keyExchangeSniffer
}

const maxHead = 1 << 10

// Read reads from the connection.
func (c *Conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kexSniffer.observe(p[:n])
	if !c.sawVersionLine && n > 0 {
		c.firstBytes = append(c.firstBytes, p[:min(n, maxHead-len(c.firstBytes))]...)
		c.sawVersionLine = bytes.HasPrefix(c.firstBytes, []byte("SSH-")) || bytes.Contains(c.firstBytes, []byte("\nSSH-")) || len(c.firstBytes) == maxHead
	}
	return n, err
}

// HungUp examines a handshake error. It returns a *HungUp if the server hung up before identifying itself,
// and nil otherwise.
func (c *Conn) HungUp(err error) *HungUp {
	c.mu.Lock()
	defer c.mu.Unlock()
	text := err.Error()
	wasClosed := strings.HasSuffix(text, "EOF") || strings.Contains(text, "connection reset")
	if c.sawVersionLine || !wasClosed {
		return nil
	}
	lines := strings.FieldsFunc(strings.ToValidUTF8(string(c.firstBytes), "?"), func(r rune) bool { return r == '\n' || r == '\r' })
	if len(lines) == 0 {
		return &HungUp{}
	}
	return &HungUp{Said: lines[len(lines)-1]}
}
