package depot

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// bufferSet identifies buffers by their first byte. It keeps them alive, so a new buffer cannot get the same address.
type bufferSet map[*byte]bool

func (s bufferSet) add(buffer []byte) { s[&buffer[0]] = true }

// recordingReader records the buffers that it fills.
type recordingReader struct {
	io.Reader
	filled bufferSet
}

func (r recordingReader) Read(p []byte) (int, error) {
	if len(p) == FilesPieceBytes { // and not the rest of a buffer
		r.filled.add(p)
	}
	return r.Reader.Read(p)
}

// net/http can keep sending from an object's memory after an early response.
func TestUploadNeverPutsPlaintextIntoObjectMemory(t *testing.T) { // R39
	const pieces = 6
	key, err := NewAgeKey()
	if err != nil {
		t.Fatal(err)
	}
	content := make([]byte, pieces*FilesPieceBytes-1)
	rand.Read(content)

	bodies, objects := bufferSet{}, bufferSet{}
	put := func(_ context.Context, o Object, data []byte) error {
		objects.add(data)
		body, _, err := o.Open(key, data)
		if len(body) == 0 || !bytes.HasPrefix(content[o.SequenceNumber*FilesPieceBytes:], body) {
			t.Errorf("piece %d has the wrong bytes", o.SequenceNumber)
		}
		return err
	}
	archive := recordingReader{bytes.NewReader(content), bodies}
	files := &wire.OrderFiles{SlotSecret: "secret"}
	if _, _, err := sendPieces(t.Context(), nil, archive, files, []string{key.PublicKey()}, 1, put); err != nil {
		t.Fatal(err)
	}

	for buffer := range objects {
		if bodies[buffer] {
			t.Error("one buffer held both a body and an object")
		}
	}
	if len(bodies) >= pieces || len(objects) >= pieces {
		t.Errorf("%d pieces took %d bodies and %d objects, want fewer", pieces, len(bodies), len(objects))
	}
	if files.ArchiveSHA256 != sha256Hex(content) {
		t.Error("the archive's digest is wrong")
	}
}

func TestReusedMemoryKeepsNothingOfEarlierObject(t *testing.T) {
	key, err := NewAgeKey()
	if err != nil {
		t.Fatal(err)
	}
	readers := MarkAcceptsCompression([]string{key.PublicKey()})
	text := bytes.Repeat([]byte("a line of a log\n"), 20_000)
	noise := make([]byte, len(text))
	rand.Read(noise)

	var sealer Sealer
	var pool BufferPool
	used := bufferSet{}
	for _, stream := range []string{StreamFiles, StreamFetched} {
		for n, want := range [][]byte{noise, text, text[1:9000], noise[1:9000], nil, text} {
			o := Object{RandomSlot(), stream, n}
			var data bytes.Buffer
			if err := sealer.SealTo(&data, o, MachineSigner{}, readers, want, false); err != nil {
				t.Fatal(err)
			}

			got, _, err := o.OpenInto(&pool, ExpectedSigner{}, key, data.Bytes())
			clear(data.Bytes())
			if err != nil || !bytes.Equal(got, want) {
				t.Fatalf("%s.%d: got %d bytes and %v, want the body's %d", stream, n, len(got), err, len(want))
			}
			used.add(got[:1])
			pool.put(got)
		}
	}

	if len(used) != 1 {
		t.Errorf("the bodies took %d buffers, want 1", len(used))
	}
}

func TestBodyIsReusedOnlyAfterItIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pool BufferPool
		used := bufferSet{}
		count := byte(0)
		r := NewReadAheadReader(t.Context(), &pool, func(context.Context) ([]byte, bool, error) {
			count++
			body := append(pool.take(2).Bytes(), count, count)
			used.add(body)
			return body, count == 5, nil
		})
		defer r.Close()

		var got bytes.Buffer
		for {
			synctest.Wait() // lets the other goroutine get as far ahead as it can
			if _, err := io.CopyN(&got, r, 1); err != nil {
				break
			}
		}

		want := []byte{1, 1, 2, 2, 3, 3, 4, 4, 5, 5}
		if !bytes.Equal(got.Bytes(), want) || len(used) != 2 {
			t.Errorf("got %v from %d buffers, want %v from 2", got.Bytes(), len(used), want)
		}
	})
}

func TestStreamGetterReusesObjectOnlyAfterNextCall(t *testing.T) {
	archive := newTestArchive(t, 2*maxObjectsAhead, 16<<10)
	synctest.Test(t, func(t *testing.T) {
		d := &distantDepot{archive: archive, mbit: 200}
		getter := NewStreamGetter(t.Context(), numberedStorage{BuiltIn{Client: d.client(t)}}, Object{}, new(sync.Mutex))
		defer getter.Close()

		used := bufferSet{}
		for n, want := range archive.objects {
			got, err := getter.Get(t.Context(), Object{SequenceNumber: n})
			time.Sleep(time.Second) // the downloads ahead continue
			if err != nil || !bytes.Equal(got, want) {
				t.Fatalf("object %d: got %v, or other bytes", n, err)
			}
			used.add(got)
		}

		if len(used) > maxObjectsAhead {
			t.Errorf("the objects took %d buffers, want at most %d", len(used), maxObjectsAhead)
		}
	})
}
