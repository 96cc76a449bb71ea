package agentclient

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// A request that changes a file must still succeed if the disk takes an hour. The response to a read must start
// within callTimeout.
func TestOnlyChangesWaitForSlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &agent{t: t, serve: func(_ int, nc net.Conn, r *http.Request) {
			nc.SetDeadline(time.Time{})
			io.Copy(io.Discard, r.Body)
			if r.URL.Path != wire.PathIdentity {
				time.Sleep(time.Hour)
			}
			nc.Write([]byte("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}"))
		}}
		defer a.wg.Wait()

		c := New(a)
		defer c.Close()

		if err := c.Remove(t.Context(), "large", "", true); err != nil {
			t.Errorf("rm: %v", err)
		}
		if _, err := c.WriteFile(t.Context(), "large", WriteOptions{}, strings.NewReader("x")); err != nil {
			t.Errorf("write: %v", err)
		}

		_, err := c.ReadFile(t.Context(), "file", 0, -1, io.Discard)
		if f := fault.Of(err); f == nil || f.Code != "agent_unreachable" {
			t.Errorf("cat: %v", err)
		}

		_, err = c.Stat(t.Context(), "file", true)
		if f := fault.Of(err); f == nil || f.Code != "agent_unreachable" {
			t.Errorf("stat: %v", err)
		}
	})
}

func TestListingWithoutFilesEnds(t *testing.T) {
	_, c := newAgent(t, func(_ int, nc net.Conn, _ *http.Request) {
		io.WriteString(nc, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"+strings.Repeat("{}\n", 100)+`{"end":true}`+"\n")
	})
	if err := c.ListDir(t.Context(), "dir", func(wire.FileInfo) error { return nil }); err == nil {
		t.Error("lines without a file were accepted, so a listing could go on forever")
	}
}

func TestLongAnswersAreRefused(t *testing.T) {
	_, c := newAgent(t, func(_ int, nc net.Conn, _ *http.Request) {
		io.WriteString(nc, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"+`{"sessions":[{}`+strings.Repeat(",{}", maxResponseBytes/3)+"]}")
	})
	if _, err := c.Sessions(t.Context()); fault.Of(err) == nil || fault.Of(err).Code != wire.CodeTooLarge {
		t.Errorf("Sessions: got %v, want a refusal as too large", err)
	}
}

func TestLogThatNeverEndsIsRefused(t *testing.T) {
	_, c := newAgent(t, func(_ int, nc net.Conn, _ *http.Request) {
		io.WriteString(nc, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n")
		for line := make([]byte, 1<<20); ; {
			if _, err := nc.Write(line); err != nil {
				return
			}
		}
	})
	if err := c.Logs(t.Context(), 10, io.Discard); fault.Of(err) == nil || fault.Of(err).Code != wire.CodeTooLarge {
		t.Errorf("Logs(10, io.Discard): got %v, want a refusal as too large", err)
	}
}

func TestReadWritesNoMoreThanAskedFor(t *testing.T) {
	_, c := newAgent(t, func(_ int, nc net.Conn, _ *http.Request) {
		io.WriteString(nc, "HTTP/1.1 200 OK\r\nConnection: close\r\n"+wire.HeaderFile+": {}\r\n\r\n"+strings.Repeat("x", 1<<20))
	})
	var out strings.Builder
	if _, err := c.ReadFile(t.Context(), "file", 0, 10, &out); fault.Of(err) == nil || fault.Of(err).Code != wire.CodeTooLarge {
		t.Errorf(`Read("file", 0, 10, &out): got %v, want a refusal as too large`, err)
	}
	if out.Len() > 10 {
		t.Errorf("got %d bytes instead of 10", out.Len())
	}
}

func TestReadsEndIfAgentStopsSending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &agent{t: t, serve: func(_ int, nc net.Conn, r *http.Request) {
			nc.SetDeadline(time.Time{})
			status := "200 OK"
			if r.URL.Path == wire.PathWatch {
				status = "404 Not Found"
			}

			io.Copy(io.Discard, r.Body)
			io.WriteString(nc, "HTTP/1.1 "+status+"\r\nConnection: close\r\n"+wire.HeaderFile+": {}\r\n")
			if r.URL.Path == wire.PathIdentity {
				io.WriteString(nc, "Content-Length: 2\r\n\r\n{}")
				return
			}

			io.WriteString(nc, "\r\n")
			time.Sleep(24 * time.Hour)
		}}
		defer a.wg.Wait()

		c := New(a)
		defer c.Close()

		for name, do := range map[string]func() error{
			"ls":  func() error { return c.ListDir(t.Context(), "dir", func(wire.FileInfo) error { return nil }) },
			"cat": func() error { _, err := c.ReadFile(t.Context(), "file", 0, -1, io.Discard); return err },
			"write": func() error {
				_, err := c.WriteFile(t.Context(), "file", WriteOptions{}, strings.NewReader("x"))
				return err
			},
			"watch": func() error { return c.Watch(t.Context(), WatchOptions{}, func(wire.WatchEvent) error { return nil }) },
			"logs":  func() error { return c.Logs(t.Context(), 10, io.Discard) },
		} {
			began := time.Now()
			if err := do(); err == nil || time.Since(began) > time.Hour {
				t.Errorf("%s: %v after %s", name, err, time.Since(began))
			}
		}
	})
}

func TestWriteEndsIfAgentStopsReading(t *testing.T) {
	for name, x := range map[string]struct {
		size int
		read int64 // how many bytes the agent reads
		most time.Duration
	}{
		"at once":         {1 << 20, 0, time.Hour},
		"in the middle":   {1 << 20, 100_000, time.Hour},
		"before the end":  {1 << 20, 1<<20 - 100, time.Hour},
		"in a short file": {100, 0, scriptTimeout + time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := &agent{t: t, serve: func(_ int, nc net.Conn, r *http.Request) {
					nc.SetDeadline(time.Time{})
					if r.URL.Path == wire.PathIdentity {
						io.WriteString(nc, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}")
						return
					}
					io.CopyN(io.Discard, r.Body, x.read)
					time.Sleep(10 * scriptTimeout)
				}}
				defer a.wg.Wait()

				c := New(a)
				defer c.Close()

				began := time.Now()
				_, err := c.WriteFile(t.Context(), "file", WriteOptions{}, strings.NewReader(strings.Repeat("x", x.size)))
				if f := fault.Of(err); f == nil || f.Code != "agent_unreachable" || time.Since(began) > x.most {
					t.Errorf("%v after %s", err, time.Since(began))
				}
			})
		})
	}
}

// slowSource returns one byte per hour, three times.
type slowSource struct{ n int }

func (s *slowSource) Read(p []byte) (int, error) {
	if s.n++; s.n > 3 {
		return 0, io.EOF
	}
	time.Sleep(time.Hour)
	return copy(p, "x"), nil
}

func TestWriteWaitsForSlowSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &agent{t: t, serve: func(_ int, nc net.Conn, r *http.Request) {
			nc.SetDeadline(time.Time{})
			io.Copy(io.Discard, r.Body)
			io.WriteString(nc, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}")
		}}
		defer a.wg.Wait()
		c := New(a)
		defer c.Close()
		if _, err := c.WriteFile(t.Context(), "file", WriteOptions{}, &slowSource{}); err != nil {
			t.Error(err)
		}
	})
}
