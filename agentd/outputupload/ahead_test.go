package outputupload

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/client/dialer"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// resumingDepot implements depot.PathUploads.
// While "stalled" is set, it keeps only half of each piece, except for pieces 0 and 2.
type resumingDepot struct {
	mu       sync.Mutex
	stalled  chan struct{} // gets an element for each such piece
	uploads  map[string]*upload
	received int
}

type upload struct {
	mac    string
	data   []byte
	stored bool
}

func (d *resumingDepot) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set(depot.HeaderSpare, "8444")
	name, mac := path.Base(r.URL.Path), r.Header.Get(depot.HeaderUploadMAC)
	d.mu.Lock()
	u, stalled := d.uploads[name], d.stalled
	if u == nil || (u.mac != mac && !u.stored) {
		u = &upload{mac: mac}
		d.uploads[name] = u
	}
	offset, stored := strconv.Itoa(len(u.data)), u.stored
	d.mu.Unlock()

	switch {
	case r.Method == http.MethodGet && stored:
		io.WriteString(w, depot.TextStored)
		return
	case r.Method == http.MethodGet:
		io.WriteString(w, offset)
		return
	case r.Header.Get(depot.HeaderOffset) != offset:
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}

	size := r.ContentLength
	stalls := stalled != nil && name != "fetched.0" && name != "fetched.2"
	if stalls {
		size /= 2
	}
	data, err := io.ReadAll(io.LimitReader(r.Body, size))

	d.mu.Lock()
	u.data = append(u.data, data...)
	u.stored = err == nil && !stalls
	d.received += len(data)
	d.mu.Unlock()

	if stalls {
		stalled <- struct{}{}
		io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	}
}

// The width of an upload depends on its speed, so the test needs simulated time.
func TestPiecesAheadResumeAfterRestart(t *testing.T) {
	for name, isDamaged := range map[string]bool{"whole": false, "damaged by a power cut": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { restartDuringUpload(t, isDamaged) })
		})
	}
}

// dialBelowTLS returns a dialer for the in-memory network of a server, for a client that does its own TLS handshake.
func dialBelowTLS(server *httptest.Server) dialer.Func {
	transport := server.Client().Transport.(*http.Transport)
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := transport.DialTLSContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return conn.(*tls.Conn).NetConn(), nil
	}
}

func restartDuringUpload(t *testing.T, isDamaged bool) {
	const pieces, stalledPieces = 6, 4
	d := &resumingDepot{stalled: make(chan struct{}, 2*pieces), uploads: map[string]*upload{}}
	server := httptest.NewTestServer(t, d)
	network := dialer.With(t.Context(), dialBelowTLS(server))

	key, err := depot.NewAgeKey()
	must(t, err)
	grant := wire.DepotGrant{URL: "https://depot:8444", Pin: depot.PinOf(server.Certificate()), Token: "token",
		ValidUntil: wire.HashedTime{Time: time.Now().Add(time.Hour)}}
	checkpoint := Checkpoint{OrderID: "o", AllOutputSent: true, Depot: wire.OrderDepot{DepotGrant: grant, Readers: []string{key.PublicKey()}}}
	archive := make([]byte, pieces*depot.FilesPieceBytes)
	rand.Read(archive)
	m := &machine{t: t, dir: t.TempDir(), finished: true}
	must(t, os.WriteFile(filepath.Join(m.dir, shim.UploadFile), checkpoint.encode(), 0o600))
	must(t, os.WriteFile(filepath.Join(m.dir, shim.FetchedFile), archive, 0o600))

	deadline, cancel := context.WithTimeout(network, 2*time.Minute)
	defer cancel()
	run := func(ctx context.Context) {
		u := &Uploader{Sessions: m, IsPaused: func() bool { return false }, PlaneNow: time.Now, Log: hclog.NewNullLogger(),
			Dial: func(grant *wire.DepotGrant, _ bool) Storage { return depot.NewSlotWriter(grant, depot.Route{}) }}
		u.Init()
		(&job{Uploader: u, sessionDir: m.dir}).run(ctx)
	}

	first, stop := context.WithCancel(deadline)
	var running sync.WaitGroup
	running.Go(func() { run(first) })
	for range stalledPieces {
		select {
		case <-d.stalled:
		case <-deadline.Done():
			t.Error("too few pieces travel at once")
		}
	}
	stop()
	running.Wait()

	must(t, filepath.WalkDir(m.dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && isDamaged && e.Name() == shim.SealedFile {
			err = os.Truncate(path, 1000)
		}
		return err
	}))
	d.mu.Lock()
	d.stalled = nil
	d.mu.Unlock()
	run(deadline)

	d.mu.Lock()
	defer d.mu.Unlock()
	var got []byte
	for n := range pieces {
		o := checkpoint.depotObject(depot.StreamFetched, n)
		body, last, err := o.Open(key, d.uploads[path.Base(o.Name())].data)
		if err != nil || last != (n == pieces-1) {
			t.Fatalf("piece %d: got last=%t and %v", n, last, err)
		}
		got = append(got, body...)
	}
	if !bytes.Equal(got, archive) || (!isDamaged && d.received > len(archive)+len(archive)/100) {
		t.Errorf("got %d bytes after %d were sent, want the archive's %d", len(got), d.received, len(archive))
	}
	if left, _ := filepath.Glob(m.dir + "/*"); len(left) > 0 {
		t.Errorf("%s are left", strings.Join(left, ", "))
	}
}

// The agent's peak memory depends on this, because pieces arrive faster than the garbage collector runs.
func TestSealingReusesMemoryAcrossPieces(t *testing.T) {
	key, err := depot.NewAgeKey()
	must(t, err)
	readers := depot.MarkAcceptsCompression([]string{key.PublicKey()})
	noise := make([]byte, 2*depot.FilesPieceBytes)
	rand.Read(noise)

	for name, archive := range map[string][]byte{"noise": noise, "text": bytes.Repeat([]byte("a line.\n"), len(noise)/8)} {
		t.Run(name, func(t *testing.T) {
			j := &job{Uploader: new(Uploader), sessionDir: t.TempDir()}
			j.Init()
			must(t, os.WriteFile(filepath.Join(j.sessionDir, shim.FetchedFile), archive, 0o600))
			seal := func(number int) {
				must(t, j.sealToFile(t.Context(), j.checkpoint.depotObject(depot.StreamFetched, number), readers, j.piecePath(number)))
			}

			var before, after runtime.MemStats
			seal(0)
			runtime.ReadMemStats(&before)
			seal(1)
			seal(1) // a retry verifies the file
			runtime.ReadMemStats(&after)

			if allocated := after.TotalAlloc - before.TotalAlloc; allocated > depot.FilesPieceBytes/4 {
				t.Errorf("the second piece allocated %d bytes, want at most a quarter of its size", allocated)
			}
		})
	}
}
