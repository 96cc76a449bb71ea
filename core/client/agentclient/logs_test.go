package agentclient

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"fleet.example/fleet/core/protocol/wire"
)

var errEnough = errors.New("that is enough")

// closing is the start of a response after which the connection ends.
const closing = "HTTP/1.1 200 OK\r\nConnection: close\r\n"

// After a reconnect, the log continues after the last received byte, even within a line. An older agent cannot search
// its log for the last received line, so the client then warns that lines may be missing.
func TestFollowLogsContinuesAfterReconnect(t *testing.T) {
	long := strings.Repeat("x", 2*maxTailBytes)
	parts := []string{"one\ntwo\n", "three\nfo", "", "ur\n", long + "\n", "five\n"}
	after := []string{"", "two\n", "three\nfo", "three\nfo", "four\n", long[:maxTailBytes-1] + "\n"}
	for confirmed, missing := range map[string]int{wire.HeaderLogsAfter + ": 1\r\n": 0, "": len(parts) - 1} {
		synctest.Test(t, func(t *testing.T) {
			a := &agent{t: t, serve: func(n int, nc net.Conn, r *http.Request) {
				if got := r.FormValue("after"); got != after[n-1] || r.FormValue("follow") != "1" {
					t.Errorf("connection %d: %s", n, r.URL)
				}
				io.WriteString(nc, closing+confirmed+"\r\n"+parts[n-1])
			}}
			defer a.wg.Wait()

			c := New(a)
			defer c.Close()

			var got bytes.Buffer
			said := 0
			notice := func(text string) {
				if strings.Contains(text, "missing") {
					said++
				}
			}

			err := c.FollowLogs(t.Context(), 10, notice, writerFunc(func(p []byte) (int, error) {
				got.Write(p)
				if strings.HasSuffix(got.String(), "five\n") {
					return len(p), errEnough
				}
				return len(p), nil
			}))
			if !errors.Is(err, errEnough) || got.String() != strings.Join(parts, "") || said != missing {
				t.Errorf("%v: %.100q, %d notices about missing lines", err, got.String(), said)
			}
		})
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// WatchSessions reconnects, but gives up after DefaultReconnectTimeout.
func TestWatchSessionsReconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &agent{t: t, serve: func(n int, nc net.Conn, r *http.Request) {
			if n < 3 || n == 10 { // n counts repeated requests too: the client repeats each lost request once
				fmt.Fprintf(nc, closing+"Content-Length: 2\r\n\r\n{}")
			}
		}}
		defer a.wg.Wait()

		c := New(a)
		defer c.Close()

		lists, said := 0, []string{}
		var last time.Time
		err := c.WatchSessions(t.Context(), time.Second, func(text string) { said = append(said, strings.Fields(text)[0]) }, func(*wire.Sessions) error {
			lists, last = lists+1, time.Now()
			return nil
		})

		if took := time.Since(last); err == nil || lists != 3 || took < DefaultReconnectTimeout || took > 2*DefaultReconnectTimeout {
			t.Errorf("%v after %v, and %d lists", err, took, lists)
		}
		if want := []string{"connection", "reconnected", "connection"}; !slices.Equal(said, want) {
			t.Errorf("said mismatch (-want +got):\n%s", cmp.Diff(want, said))
		}
	})
}
