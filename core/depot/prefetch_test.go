package depot

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// testArchive is an archive with its encrypted objects, whose URLs are /0, /1 and so on.
type testArchive struct {
	content []byte
	objects [][]byte
	offer   ArchiveOffer
}

func newTestArchive(t *testing.T, objects, size int) *testArchive {
	key, err := NewAgeKey()
	if err != nil {
		t.Fatal(err)
	}

	a := &testArchive{content: make([]byte, objects*size)}
	rand.Read(a.content)
	a.offer.Files = wire.OrderFiles{SlotSecret: "secret", DecryptionKey: key.Secret().Reveal(), SizeBytes: int64(len(a.content))}
	for n := range objects {
		data, err := Object{filesSlot(&a.offer.Files), StreamFiles, n}.Seal([]string{key.PublicKey()}, a.content[n*size:][:size], n == objects-1)
		if err != nil {
			t.Fatal(err)
		}
		a.objects = append(a.objects, data)
		a.offer.ObjectLines += fmt.Sprintf("%s /%d\n", trailingMACHex(data), n)
	}
	return a
}

// distantDepot serves an archive over a link with a round trip of 100 ms, which all connections share.
type distantDepot struct {
	archive *testArchive
	mbit    time.Duration
	// fault, if set, is called before each write of a response. It can wait or panic.
	fault func(r *http.Request, object, written int)

	mu              sync.Mutex
	free            time.Time // when the link has sent all bytes so far
	sent            int
	active, busiest int // the concurrent requests now, and at most
}

func (d *distantDepot) serve(w http.ResponseWriter, r *http.Request) {
	d.count(1)
	defer d.count(-1)
	time.Sleep(100 * time.Millisecond)

	object, _ := strconv.Atoi(r.URL.Path[1:])
	http.ServeContent(&pacedResponse{ResponseWriter: w, depot: d, request: r, object: object}, r, "", time.Time{}, bytes.NewReader(d.archive.objects[object]))
}

func (d *distantDepot) count(change int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.active += change
	d.busiest = max(d.busiest, d.active)
}

type pacedResponse struct {
	http.ResponseWriter
	depot           *distantDepot
	request         *http.Request
	object, written int
}

func (w *pacedResponse) Write(p []byte) (int, error) {
	d := w.depot
	if d.fault != nil {
		d.fault(w.request, w.object, w.written)
	}

	d.mu.Lock()
	d.free = time.Now().Add(max(time.Until(d.free), 0) + time.Duration(len(p))*8*time.Microsecond/d.mbit)
	d.sent += len(p)
	wait := time.Until(d.free)
	d.mu.Unlock()

	time.Sleep(wait)
	w.written += len(p)
	return w.ResponseWriter.Write(p)
}

func (d *distantDepot) client(t *testing.T) *Client {
	c := clientOf(t, d.serve)
	c.url = "https://depot:8444"
	return c
}

func (d *distantDepot) receive(ctx context.Context, c *Client, dir string) error {
	received, err := c.DownloadArchive(ctx, &d.archive.offer, dir, func(wire.OrderDownload) {})
	if err != nil {
		return err
	}
	defer received.Close()

	got, err := io.ReadAll(received)
	if err == nil && !bytes.Equal(got, d.archive.content) {
		return errors.New("got other bytes")
	}
	return err
}

func TestOnlyFastLinkToOwnPortGetsMoreConnections(t *testing.T) {
	large := newTestArchive(t, 6, 1<<20)
	small := newTestArchive(t, 12, 64<<10)
	viaPlane := &dualPortDialer{history: new(PortHistory)}
	viaPlane.history.usedPlanePort.Store(true)

	for _, c := range []struct {
		name    string
		archive *testArchive
		mbit    time.Duration
		route   func(*Client)
		want    int
	}{
		{"200 Mbit/s", large, 200, nil, maxParallelPrefetches},
		{"20 Mbit/s", large, 20, nil, 1},
		{"well-compressed objects at 20 Mbit/s", small, 20, nil, 1},
		{"through the plane's port", large, 200, func(c *Client) { c.portDialer = viaPlane }, 1},
		{"depotd on port 443", large, 200, func(c *Client) { c.url = "https://depot" }, 1},
		{"a bucket on port 443", large, 200, func(c *Client) { c.url, c.pin = "https://bucket", "" }, maxParallelPrefetches},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := &distantDepot{archive: c.archive, mbit: c.mbit}
				client := d.client(t)
				if c.route != nil {
					c.route(client)
				}

				if err := d.receive(t.Context(), client, t.TempDir()); err != nil {
					t.Fatal(err)
				}
				if size := len(slices.Concat(c.archive.objects...)); d.busiest != c.want || d.sent != size {
					t.Errorf("got %d connections and %d bytes, want %d and %d", d.busiest, d.sent, c.want, size)
				}
			})
		})
	}
}

func TestPrefetchedObjectsSurviveFaults(t *testing.T) {
	archive := newTestArchive(t, 6, 1<<20)
	size := len(slices.Concat(archive.objects...))
	lose := func(*http.Request, context.CancelFunc) { panic(http.ErrAbortHandler) }
	stall := func(r *http.Request, _ context.CancelFunc) {
		<-r.Context().Done()
		panic(http.ErrAbortHandler)
	}
	interrupt := func(r *http.Request, cancel context.CancelFunc) {
		cancel()
		stall(r, nil)
	}

	for _, c := range []struct {
		name       string
		fault      func(*http.Request, context.CancelFunc)
		firstFails bool
	}{
		{"lost connections", lose, false},
		{"stalled connections", stall, false},
		{"a restart", interrupt, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()

				d := &distantDepot{archive: archive, mbit: 200}
				d.fault = func(r *http.Request, object, written int) {
					if (object == 2 || object == 3) && written > 500e3 && r.Header.Get("Range") == "" {
						c.fault(r, cancel)
					}
				}

				client, dir := d.client(t), t.TempDir()
				err := d.receive(ctx, client, dir)
				if c.firstFails {
					synctest.Wait()
					if files, _ := os.ReadDir(dir); err == nil || len(files) < maxParallelPrefetches {
						t.Fatalf("got the error %v and %d files, want an interrupted prefetch", err, len(files))
					}
					err = d.receive(t.Context(), client, dir)
				}

				if err != nil || d.sent > size+size/20 {
					t.Errorf("got the error %v after %d bytes for %d", err, d.sent, size)
				}
			})
		})
	}
}
