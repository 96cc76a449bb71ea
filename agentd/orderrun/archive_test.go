package orderrun

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"fleet.example/fleet/agentd/release"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
)

// memoryDepot is a depot and its only reservation.
type memoryDepot struct {
	depot.Reservation
	server  *httptest.Server
	objects sync.Map
}

func (d *memoryDepot) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodPut {
		data, _ := io.ReadAll(r.Body) // the download detects a truncated object
		d.objects.Store(r.URL.Path, data)
	} else if data, ok := d.objects.Load(r.URL.Path); ok {
		w.Write(data.([]byte))
	}
}

func (d *memoryDepot) Grant(depot.Slot, ...string) (wire.DepotGrant, error) {
	return wire.DepotGrant{URL: d.server.URL, Pin: depot.PinOf(d.server.Certificate()), Token: "token"}, nil
}

func (d *memoryDepot) ObjectURL(o depot.Object) (string, error) {
	return depot.PathObjects + o.Name(), nil
}

// offerOf uploads a text to a new depot.
func offerOf(t *testing.T, text string) (*depot.Client, *depot.ArchiveOffer) {
	d := new(memoryDepot)
	d.server = httptest.NewTLSServer(d)
	t.Cleanup(d.server.Close)

	files, err := depot.UploadOrderFiles(t.Context(), d, depot.Route{}, strings.NewReader(text), false, nil)
	if err != nil {
		t.Fatal(err)
	}

	client := depot.NewClient(d.server.URL, depot.PinOf(d.server.Certificate()), depot.Route{})
	t.Cleanup(client.Close)

	offer, err := client.DownloadOffer(t.Context(), files, t.TempDir(), func(wire.OrderDownload) {})
	if err != nil {
		t.Fatal(err)
	}

	return client, offer
}

func TestPatchMustProduceArchiveOfOrder(t *testing.T) { // R53
	const base, signed = "base ", "base patch"
	const appendPatch = "#!/bin/sh\nexec /bin/cat \"$2\" -\n"
	digest := func(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }
	dir := t.TempDir()
	err := errors.Join(
		os.WriteFile(filepath.Join(dir, artifact.Plugins), []byte(appendPatch), 0o700),
		os.WriteFile(dir+"/base", []byte(base), 0o600),
	)
	if err != nil {
		t.Fatal(err)
	}

	kept := release.ArchiveCacheIn(dir)
	kept.AddForAttempt("till", digest(base), dir+"/base")
	for name, c := range map[string]struct {
		base, patch, want string
		fails             bool
	}{
		"matching":      {base, "patch", signed, false},
		"other result":  {base, "other", "", true},
		"longer result": {base, "patch and more", "", true},
		"unknown base":  {"other", "patch", "", false},
	} {
		client, offer := offerOf(t, c.patch)
		offer.BaseSHA256 = digest(c.base)
		s := &archiveSource{
			carrier:     &carrier{shimPath: dir + "/agentd-shim"},
			files:       &wire.OrderFiles{SizeBytes: int64(len(signed)), ArchiveSHA256: digest(signed)},
			client:      client,
			downloadDir: t.TempDir(),
			onProgress:  func(wire.OrderDownload) {},
			cache:       kept,
			releaseName: "till",
		}

		var got strings.Builder
		archive, err := s.downloadAndApplyPatch(t.Context(), offer)
		if archive != nil {
			io.Copy(&got, archive)
			archive.Close()
		}
		if got.String() != c.want || (err != nil) != c.fails {
			t.Errorf("%s: got %q, %v; want %q", name, got.String(), err, c.want)
		}
	}
}
