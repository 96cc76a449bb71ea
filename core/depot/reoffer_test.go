package depot

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

// fixedStorage returns the same bytes for every object.
type fixedStorage struct {
	Storage
	data []byte
}

func (s fixedStorage) Get(context.Context, Object) ([]byte, error) { return s.data, nil }

// fixedShelf returns the same bytes for every name.
type fixedShelf struct {
	Shelf
	data []byte
}

func (s fixedShelf) Get(context.Context, string) ([]byte, error) { return s.data, nil }

// sealTwice returns two authentic versions of a stream's first object. Every machine of a batch can make such objects.
func sealTwice(t *testing.T, stream, text string) (files wire.OrderFiles, signed, other []byte) {
	key, err := NewAgeKey()
	if err != nil {
		t.Fatal(err)
	}

	files = wire.OrderFiles{SlotSecret: "secret", DecryptionKey: key.Secret().Reveal()}
	object := Object{filesSlot(&files), stream, 0}
	signed, signedErr := object.Seal([]string{key.PublicKey()}, []byte(text), true)

	other, otherErr := object.Seal([]string{key.PublicKey()}, []byte(text), true)
	if err := errors.Join(signedErr, otherErr); err != nil {
		t.Fatal(err)
	}

	return files, signed, other
}

func TestOnlySignedIndexIsOfferedAgain(t *testing.T) { // R52
	files, signed, other := sealTwice(t, StreamIndex, "mac /expired\n")
	files.IndexSHA256 = sha256Hex(signed)
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	for want, stored := range map[error][]byte{nil: signed, ErrWrongFiles: other} {
		if _, err := RenewOrderFileURLs(t.Context(), fixedStorage{data: stored}, openReservation{server: server}, Route{}, files); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestKeptPieceMustHaveSignedMAC(t *testing.T) { // R53
	files, signed, other := sealTwice(t, StreamFiles, "text")
	files.ArchiveSHA256 = sha256Hex([]byte("text"))
	kept := &ShelfArchive{OrderFiles: files, ObjectMACs: []string{trailingMACHex(signed)}}
	for want, stored := range map[error][]byte{nil: signed, ErrWrongFiles: other} {
		if _, err := io.ReadAll(kept.Open(t.Context(), fixedShelf{data: stored})); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}
