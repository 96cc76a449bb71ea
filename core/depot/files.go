package depot

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// The streams that carry files. The bodies of Files and of Fetched are consecutive pieces of a tar archive.
const (
	Files   = "files"   // from a person to the machines of a batch, in a slot of its own
	Index   = "index"   // one object beside Files, with a line for each of its objects: the HMAC, a space, the URL
	Fetched = "fetched" // from a machine, in the slot of its order
)

const (
	// FilesPiece is the size of each body of an archive except the last, in bytes.
	FilesPiece = 4 << 20
	// FilesLimit is how much of a slot's limit an archive can need, in bytes.
	FilesLimit = 2<<30 + 256<<20
)

// ErrWrongFiles means that an object does not have the hash that the order names.
var ErrWrongFiles = errors.New("the depot returned data that was not uploaded for this order")

func filesSlot(f *wire.OrderFiles) Slot { return SlotOf(f.Secret, "", "", time.Time{}) }

func sha256Hex(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

// macHex returns the HMAC at the end of an object's bytes, in hexadecimal.
func macHex(data []byte) string { return hex.EncodeToString(data[max(len(data)-sha256.Size, 0):]) }

// SendFiles uploads an archive, and returns what an order must say about it. For "compress", see AcceptCompression.
func SendFiles(ctx context.Context, room Reservation, route Route, archive io.Reader, compress bool) (*wire.OrderFiles, error) {
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	files := &wire.OrderFiles{Secret: rand.Text(), Key: key.Secret().Reveal()}
	slot := filesSlot(files)
	grant, err := room.Grant(slot, Files, Index)
	if err != nil {
		return nil, err
	}
	s := &fileSender{room: room, writer: NewWriter(&grant, route), readers: []string{key.Reader()}, compress: compress}
	defer s.writer.Close()
	defer s.await()

	var index []byte
	err = inPieces(archive, files, func(number int, piece []byte, last bool) error {
		objectURL, data, err := s.send(ctx, Object{slot, Files, number}, piece, last)
		index = fmt.Appendf(index, "%s %s\n", macHex(data), objectURL)
		return err
	})
	if err != nil {
		return nil, err
	}
	objectURL, data, err := s.send(ctx, Object{slot, Index, 0}, index, true)
	if err != nil {
		return nil, err
	}
	files.Index = objectURL
	files.IndexSHA256 = sha256Hex(data)
	return files, s.await()
}

// inPieces calls use() for each body of an archive, and records its size and digest.
func inPieces(archive io.Reader, files *wire.OrderFiles, use func(number int, piece []byte, last bool) error) error {
	whole := sha256.New()
	piece := make([]byte, FilesPiece)
	for number, last := 0, false; !last; number++ {
		n, err := io.ReadFull(archive, piece)
		last = err == io.EOF || err == io.ErrUnexpectedEOF
		if err != nil && !last {
			return err
		}
		whole.Write(piece[:n])
		files.SizeBytes += int64(n)
		if err := use(number, piece[:n], last); err != nil {
			return err
		}
	}
	files.SHA256 = hex.EncodeToString(whole.Sum(nil))
	return nil
}

// fileSender uploads one object while its caller reads and seals the next.
type fileSender struct {
	room     Reservation
	writer   *Writer
	readers  []string
	compress bool
	upload   chan error // the result of the upload that runs, or nil
}

// send starts the upload of an object once the previous one has succeeded. It returns the object's URL and bytes.
func (s *fileSender) send(ctx context.Context, o Object, body []byte, last bool) (objectURL string, data []byte, err error) {
	readers := s.readers
	if s.compress && o.Stream == Files { // the index has the depot's URLs
		readers = AcceptCompression(readers)
	}
	if data, err = o.Seal(readers, body, last); err != nil {
		return "", nil, err
	}
	if objectURL, err = s.room.ObjectURL(o); err != nil {
		return "", nil, err
	}
	if err := s.await(); err != nil {
		return "", nil, err
	}
	upload := make(chan error, 1)
	go func() { // await waits for this goroutine
		upload <- persist(ctx, personPatience, func() error { return s.writer.Put(ctx, o, data) })
	}()
	s.upload = upload
	return objectURL, data, nil
}

// await returns the result of the upload that runs, if there is one.
func (s *fileSender) await() error {
	if s.upload == nil {
		return nil
	}
	err := <-s.upload
	s.upload = nil
	return err
}
