package ssh

import (
	"cmp"
	"errors"
	"net"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"
)

// activityConn wraps a connection to notify waiters of incoming data.
type activityConn struct {
	net.Conn
	mu              sync.Mutex
	dataArrived     chan struct{} // closed when more bytes arrive; nil if nobody waits
	lastReadAt      time.Time     // when bytes last arrived
	lastBulkWriteAt time.Time     // the time of the last write of at least minBulkWriteBytes bytes
}

// minBulkWriteBytes is the smallest write, in bytes, that is treated as part of an upload.
const minBulkWriteBytes = 8 << 10

func (a *activityConn) Write(b []byte) (int, error) {
	if len(b) >= minBulkWriteBytes {
		a.mu.Lock()
		a.lastBulkWriteAt = time.Now()
		a.mu.Unlock()
	}
	return a.Conn.Write(b)
}

// UploadedRecently reports whether the connection has carried an upload in the last minute. If so, keepalives may be
// delayed, because they queue behind the uploaded data.
func (c *Conn) UploadedRecently() bool {
	c.activity.mu.Lock()
	defer c.activity.mu.Unlock()
	return time.Since(c.activity.lastBulkWriteAt) < time.Minute
}

func (a *activityConn) Read(b []byte) (int, error) {
	n, err := a.Conn.Read(b)
	a.mu.Lock()
	defer a.mu.Unlock()
	if n > 0 {
		a.lastReadAt = time.Now()
	}
	if n > 0 && a.dataArrived != nil {
		close(a.dataArrived)
		a.dataArrived = nil
	}
	return n, err
}

// maxKeepaliveQueueTime is how long the answer to a keepalive may wait behind other data.
const maxKeepaliveQueueTime = 10 * time.Minute

// keepaliveTimeLeft returns how much longer to wait for the answer to a keepalive. Any arriving data is a sign of life, because on
// a slow link the answer queues behind a copy.
func (a *activityConn) keepaliveTimeLeft(asked time.Time, timeout time.Duration) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return min(timeout-time.Since(a.lastReadAt), maxKeepaliveQueueTime-time.Since(asked))
}

// SilentFor returns how long ago the server last sent anything.
func (c *Conn) SilentFor() time.Duration {
	c.activity.mu.Lock()
	defer c.activity.mu.Unlock()
	return time.Since(c.activity.lastReadAt)
}

// NotifyOnNextData returns a channel that is closed when the server sends anything. Until then, all calls
// return the same channel.
func (c *Conn) NotifyOnNextData() <-chan struct{} {
	a := c.activity
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.dataArrived == nil {
		a.dataArrived = make(chan struct{})
	}
	return a.dataArrived
}

// Ping makes sure that another keepalive is sent, using the usual keepalive timeout (see PingOrClose). It can return before that.
//
// x/crypto/ssh sends a request only after the previous answer, so all calls during one keepalive share the next. On a full link,
// separate ones would pile up until one of them exceeded maxKeepaliveQueueTime.
func (c *Conn) Ping() {
	if c.unservedPings.Add(1) > 1 {
		return // an earlier call is still in the loop below
	}

	_, timeout := keepaliveSettings(c.Config)
	for calls := int32(1); calls > 0; calls = c.unservedPings.Add(-calls) {
		c.PingOrClose(timeout)
	}
}

// sendKeepalive returns when the server has answered, or the connection has ended.
func (c *Conn) sendKeepalive() error {
	const name = "keepalive@openssh.com"
	if !strings.HasPrefix(string(c.client.ServerVersion()), "SSH-2.0-tinyssh") {
		_, _, err := c.client.SendRequest(name, true, nil)
		return err
	}

	// tinyssh answers a request with SSH_MSG_UNIMPLEMENTED, which makes x/crypto/ssh disconnect. It does refuse unknown channels.
	channel, _, err := c.client.OpenChannel(name, nil)
	if err == nil {
		return channel.Close()
	}

	if _, refused := errors.AsType[*ssh.OpenChannelError](err); refused {
		return nil
	}

	return err
}

// timeKeepalive is like sendKeepalive, and records the round trip.
func (c *Conn) timeKeepalive() error {
	began := time.Now()
	err := c.sendKeepalive()
	took, best := int64(time.Since(began)), c.fastestPing.Load()
	isFastest := best == 0 || took < best
	if err == nil && isFastest {
		c.fastestPing.Store(took)
	}
	return err
}

// MeasureRoundTrip sends a few keepalives. Call it right after the login, before any queue has filled. The first one can wait for
// the server to set up the user's session.
func (c *Conn) MeasureRoundTrip() {
	for i := 0; i < 3 && c.timeKeepalive() == nil; i++ {
	}
}

// RoundTrip returns the time of the fastest keepalive. A busy host inflates that less than LoginRTT, which stands in for it at first.
func (c *Conn) RoundTrip() time.Duration { return cmp.Or(time.Duration(c.fastestPing.Load()), c.rtt) }

// LoginRTT returns the round-trip time that was measured during the login.
func (c *Conn) LoginRTT() time.Duration { return c.rtt }

// KeepaliveTimedOutAt returns when an unanswered keepalive closed the connection, or the zero time.
func (c *Conn) KeepaliveTimedOutAt() time.Time {
	if at := c.keepaliveTimedOutAt.Load(); at != nil {
		return *at
	}
	return time.Time{}
}
