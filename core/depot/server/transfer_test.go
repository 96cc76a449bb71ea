package server

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/badlink"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func randomBytes(n int) []byte {
	data := make([]byte, n)
	rand.Read(data)
	return data
}

// behindLink makes the fixture's client use a link.
func (f *fixture) behindLink(faults badlink.Faults) *badlink.Link {
	link := badlink.Start(f.t, "127.0.0.1", strings.TrimPrefix(f.url, "https://"))
	link.Set(faults)
	f.Close()
	f.url = "https://" + link.Addr
	f.Client = depot.NewClient(f.url, f.server.Pin(), depot.Route{})
	return link
}

func (f *fixture) send(archive []byte) *wire.OrderFiles {
	files, err := depot.UploadOrderFiles(f.t.Context(), f.reservation(depot.MaxStoredArchiveBytes), depot.Route{}, bytes.NewReader(archive), true, nil)
	must(f.t, err)
	return files
}

// receive gives up as soon as the download is stuck.
func (f *fixture) receive(files *wire.OrderFiles, dir string) (archive []byte, last wire.OrderDownload, err error) {
	ctx, cancel := context.WithCancel(f.t.Context())
	defer cancel()

	tell := func(d wire.OrderDownload) {
		last = d
		if d.StuckReason != "" {
			cancel()
		}
	}

	offer, err := f.DownloadOffer(ctx, files, dir, tell)
	if err != nil {
		return nil, last, err
	}

	r, err := f.DownloadArchive(ctx, offer, dir, tell)
	if err != nil {
		return nil, last, err
	}
	defer r.Close()

	archive, err = io.ReadAll(r)
	return archive, last, err
}

func wantAtMost(t *testing.T, what string, got int64, size int) {
	t.Helper()
	if float64(got) > 1.15*float64(size) {
		t.Errorf("%s has taken %d bytes for %d", what, got, size)
	}
}

func TestTransfersContinueAfterResets(t *testing.T) {
	f := newFixture(t)
	link := f.behindLink(badlink.Faults{ResetAfter: 1e6, BitsPerSecond: 80e6})
	archive := randomBytes(5e6)
	got, _, err := f.receive(f.send(archive), t.TempDir())
	if err != nil || !bytes.Equal(got, archive) {
		t.Fatalf("got %d bytes and %v", len(got), err)
	}

	_, down := link.Bytes()
	wantAtMost(t, "the download", down, len(archive))
	if left, _ := filepath.Glob(f.config.DataDir + "/incoming/*"); len(left) > 0 {
		t.Errorf("%v are left", left)
	}
}

func TestDownloadContinuesInAnotherProcess(t *testing.T) {
	for name, damaged := range map[string]bool{"whole": false, "damaged by a power cut": true} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			archive := randomBytes(6e6)
			files := f.send(archive)
			link := f.behindLink(badlink.Faults{OutageAfter: 5e6})

			dir := t.TempDir()
			if _, last, err := f.receive(files, dir); err == nil || last.StuckReason != wire.StuckUnreachable || last.Percent() < 70 {
				t.Fatalf("want a download that is stuck near its end, got %+v and %v", last, err)
			}
			if damaged {
				must(t, os.WriteFile(dir+"/files.1", make([]byte, 1000), 0o600))
			}

			link.Set(badlink.Faults{})
			if got, _, err := f.receive(files, dir); err != nil || !bytes.Equal(got, archive) {
				t.Fatalf("got %d bytes and %v", len(got), err)
			}

			if _, down := link.Bytes(); !damaged {
				wantAtMost(t, "the rest", down, 1e6)
			}
		})
	}
}

func TestUploadContinuesWithAnotherWriter(t *testing.T) {
	f := newFixture(t)
	reservation := f.reservation(depot.MaxStoredArchiveBytes)
	link := f.behindLink(badlink.Faults{OutageAfter: 3e6})
	o := newObject()

	data := string(randomBytes(4e6))
	if err := f.put(reservation, o, data); !errors.Is(err, depot.ErrUnreachable) {
		t.Fatalf("want an outage, got %v", err)
	}

	f.awaitIdleUploads()
	link.Set(badlink.Faults{})
	if _, err := f.Get(t.Context(), o); !errors.Is(err, depot.ErrUploadInProgress) {
		t.Errorf("want an object on its way, got %v", err)
	}

	for range 2 { // the repetition sends nothing
		must(t, f.put(reservation, o, data))
	}

	up, _ := link.Bytes()
	wantAtMost(t, "the rest", up, 1e6)
	link.Set(badlink.Faults{ResetAfter: 1e6})
	if got, err := f.Get(t.Context(), o); string(got) != data {
		t.Errorf("got %d bytes and %v", len(got), err)
	}
}

// awaitIdleUploads returns when the depot has read all that the lost connections have brought.
func (f *fixture) awaitIdleUploads() {
	var ends []chan struct{}
	f.server.partialUploads.mu.Lock()
	for _, u := range f.server.partialUploads.byKey {
		ends = append(ends, u.released)
	}
	f.server.partialUploads.mu.Unlock()
	for _, end := range ends {
		<-end
	}
}

func TestUploadTakesOverFromRequestThatHangs(t *testing.T) {
	f := newFixture(t)
	o := newObject()
	grant, err := f.reservation(depot.MaxStoredArchiveBytes).Grant(o.Slot)
	must(t, err)
	data := randomBytes(1e5)

	body, feed := io.Pipe()
	defer feed.Close()

	request, err := http.NewRequestWithContext(t.Context(), http.MethodPut, f.url+depot.PathUploads+o.Name(), body)
	must(t, err)
	request.ContentLength = int64(len(data))
	request.Header = http.Header{"Authorization": {"Bearer " + grant.Token}, "Expect": {"100-continue"},
		depot.HeaderUploadMAC: {hex.EncodeToString(data[len(data)-32:])}, depot.HeaderOffset: {"0"}}

	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ExpectContinueTimeout: time.Hour}
	defer transport.CloseIdleConnections()

	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if response, err := transport.RoundTrip(request); err == nil {
			response.Body.Close()
		}
	}()
	feed.Write(data[:5e4]) // returns only after the depot has begun to read

	writer := depot.NewSlotWriter(&grant, depot.Route{})
	defer writer.Close()
	must(t, writer.Put(t.Context(), o, data))
	feed.Close()
	<-ended
	if got, err := f.Get(t.Context(), o); !bytes.Equal(got, data) {
		t.Errorf("got other bytes, and %v", err)
	}
}

func TestUploadOfOtherBytesBeginsAgain(t *testing.T) {
	f := newFixture(t)
	reservation := f.reservation(depot.MaxStoredArchiveBytes)
	link := f.behindLink(badlink.Faults{OutageAfter: 1e5})

	o := newObject()
	if f.put(reservation, o, string(randomBytes(2e5))) == nil {
		t.Fatal("want an outage")
	}

	link.Set(badlink.Faults{})
	data := string(randomBytes(2e5))
	must(t, f.put(reservation, o, data))
	if got, err := f.Get(t.Context(), o); string(got) != data {
		t.Errorf("got other bytes, and %v", err)
	}
}

func TestUnfinishedUploadsAreLimited(t *testing.T) {
	now := time.Now()
	s := &partialUploads{dir: t.TempDir(), maxIdleBytes: 2e6, now: func() time.Time { return now }, byKey: map[string]*partialUpload{}}
	for _, slot := range []string{"a", "b", "c"} {
		u, err := s.takeOver(t.Context(), slot, "o", "mac", func() {})
		must(t, err)
		now = now.Add(time.Second)
		s.recordAppend(u, 1e6)
		s.release(u, true)
	}

	if len(s.byKey) != 2 || s.byKey["a"] != nil {
		t.Errorf("want the two latest uploads, got %v", s.byKey)
	}

	now = now.Add(uploadRetention + time.Second)
	s.sweep()
	if len(s.byKey) != 0 {
		t.Errorf("%v are left", s.byKey)
	}
}

func TestFilesArriveWholeOrNotAtAll(t *testing.T) {
	for name, c := range map[string]struct {
		change func(files *wire.OrderFiles, second []byte) []byte // returns nil to withhold the second piece
		err    error
	}{
		"withheld": {func(*wire.OrderFiles, []byte) []byte { return nil }, depot.ErrObjectNotFound},
		"forged by another machine of the batch": {func(files *wire.OrderFiles, _ []byte) []byte {
			key, _ := depot.ParseAgeKey(secret.FromString(files.DecryptionKey))
			o := depot.Object{Slot: depot.SlotOf(files.SlotSecret, "", "", time.Time{}), Stream: depot.StreamFiles, SequenceNumber: 1}
			data, _ := o.Seal([]string{key.PublicKey()}, []byte("evil"), true)
			return data
		}, depot.ErrWrongFiles},
		"altered under the genuine HMAC": {func(_ *wire.OrderFiles, second []byte) []byte {
			second[0] ^= 1
			return second
		}, depot.ErrWrongFiles},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			files := f.send(make([]byte, depot.FilesPieceBytes+1))
			paths, _ := filepath.Glob(f.config.DataDir + "/slots/*/files.1")
			second, err := os.ReadFile(paths[0])
			must(t, errors.Join(err, os.Remove(paths[0])))
			if changed := c.change(files, second); changed != nil {
				must(t, os.WriteFile(paths[0], changed, 0o600))
			}
			if got, _, err := f.receive(files, t.TempDir()); !errors.Is(err, c.err) || len(got) > 0 {
				t.Errorf("want %v, got %d bytes and %v", c.err, len(got), err)
			}
		})
	}
}

func TestArchiveCannotUnpackToMoreThanItsOrderSays(t *testing.T) {
	f := newFixture(t)
	files := f.send(make([]byte, 1<<20))
	if archive, last, err := f.receive(files, t.TempDir()); err != nil || len(archive) != 1<<20 || last.ReceivedBytes != last.SizeBytes {
		t.Errorf("got %d bytes, %+v, %v", len(archive), last, err)
	}
	files.SizeBytes--
	if _, _, err := f.receive(files, t.TempDir()); !errors.Is(err, depot.ErrWrongFiles) {
		t.Errorf("got %v", err)
	}
}

func TestPiecesOfArchiveResumeIndependently(t *testing.T) {
	f := newFixture(t)
	reservation := f.reservation(depot.MaxStoredArchiveBytes)
	link := f.behindLink(badlink.Faults{})
	slot := newObject().Slot

	pieces := map[depot.Object]string{}
	for number := range 2 {
		o := depot.Object{Slot: slot, Stream: depot.StreamFiles, SequenceNumber: number}
		pieces[o] = string(randomBytes(2e6))
		link.Set(badlink.Faults{OutageAfter: 1e6})
		if err := f.put(reservation, o, pieces[o]); !errors.Is(err, depot.ErrUnreachable) {
			t.Fatalf("want an outage, got %v", err)
		}
		f.awaitIdleUploads() // resuming any sooner would discard what is still in the socket's buffer
	}

	for o, data := range pieces {
		link.Set(badlink.Faults{})
		must(t, f.put(reservation, o, data))
		up, _ := link.Bytes()
		wantAtMost(t, "the rest of "+o.Name(), up, 1e6)
		if got, err := f.Get(t.Context(), o); string(got) != data {
			t.Errorf("got %d bytes and %v", len(got), err)
		}
	}
}
