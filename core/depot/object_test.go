package depot

import (
	"crypto/sha256"
	"errors"
	"io"
	"net/http"
	"os"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestObjectIsBoundToMachineOrderAndPosition(t *testing.T) { // R39
	key, err := NewAgeKey()
	if err != nil {
		t.Fatal(err)
	}

	at := time.Unix(100, 0)
	own := Object{SlotOf("audience", "m_1", "a", at), StreamOutput, 0}
	data, err := own.Seal([]string{key.PublicKey()}, []byte("text"), true)
	if err != nil {
		t.Fatal(err)
	}

	_, _, err = own.Open(key, data)
	if err != nil {
		t.Fatal(err)
	}

	for name, o := range map[string]Object{
		"audience": {SlotOf("other", "m_1", "a", at), StreamOutput, 0},
		"machine":  {SlotOf("audience", "m_2", "a", at), StreamOutput, 0},
		"order":    {SlotOf("audience", "m_1", "b", at), StreamOutput, 0},
		"expiry":   {SlotOf("audience", "m_1", "a", at.Add(time.Second)), StreamOutput, 0},
		"stream":   {own.Slot, StreamFiles, 0},
		"position": {own.Slot, StreamOutput, 1},
	} {
		if _, _, err := o.Open(key, data); !errors.Is(err, ErrForged) {
			t.Errorf("other %s: got %v, want %v", name, err, ErrForged)
		}
	}
}

func TestOnlyWholeObjectInFileHasValidMAC(t *testing.T) {
	o := Object{RandomSlot(), StreamFetched, 0}
	data := append([]byte("sealed"), o.mac([]byte("sealed"))...)
	for content, want := range map[string]bool{string(data): true, string(data[1:]): false, string(data) + "x": false, "short": false, "": false} {
		file, err := os.Create(t.TempDir() + "/object")
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()

		file.WriteString(content)
		if got := o.FileHasValidMAC(file); got != want {
			t.Errorf("%d of %d bytes: got %t, want %t", len(content), len(data), got, want)
		}
	}
}

func TestKeptFilesMustMatchSignedHash(t *testing.T) { // R53
	for content, want := range map[string]error{"signed": nil, "other": ErrWrongFiles} {
		files := &ShelfArchive{ArchiveSHA256: sha256Hex([]byte("signed")), ObjectMACs: []string{"mac"}}
		r := &pieceReader{archive: files, archiveHash: sha256.New(), fetch: func(int) ([]byte, error) { return []byte(content), nil }}
		if _, err := io.ReadAll(r); !errors.Is(err, want) {
			t.Errorf("%s content: got %v, want %v", content, err, want)
		}
	}
}

func TestReceivedFilesMustBeThoseOfOrder(t *testing.T) { // R39
	key, err := NewAgeKey()
	if err != nil {
		t.Fatal(err)
	}

	files := wire.OrderFiles{SlotSecret: "secret", DecryptionKey: key.Secret().Reveal(), IndexPath: "/index", SizeBytes: 5}
	seal := func(stream string) []byte {
		data, err := Object{filesSlot(&files), stream, 0}.Seal([]string{key.PublicKey()}, []byte("text\n"), true)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}

	index, piece := seal(StreamIndex), seal(StreamFiles)
	files.IndexSHA256 = sha256Hex(index)

	// Every machine of a batch has the secret, so it can make authentic objects.
	for want, stored := range map[error]map[string][]byte{
		nil:           {"/index": index, "/piece": piece},
		ErrWrongFiles: {"/index": seal(StreamIndex), "/piece": seal(StreamFiles)},
	} {
		c := clientOf(t, func(w http.ResponseWriter, r *http.Request) { w.Write(stored[r.URL.Path]) })
		ignore := func(wire.OrderDownload) {}
		if _, err := c.DownloadOffer(t.Context(), &files, t.TempDir(), ignore); !errors.Is(err, want) {
			t.Errorf("index: got %v, want %v", err, want)
		}

		received, err := c.DownloadArchive(t.Context(), &ArchiveOffer{Files: files, ObjectLines: trailingMACHex(piece) + " /piece\n"}, t.TempDir(), ignore)
		if err == nil {
			io.Copy(io.Discard, received)
			received.Close()
		}
		if !errors.Is(err, want) {
			t.Errorf("piece: got %v, want %v", err, want)
		}
	}
}
