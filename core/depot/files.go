package depot

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"fleet.example/fleet/core/backoff"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/wire"
)

// The streams that carry files. The bodies of Files and of Fetched are consecutive pieces of a tar archive.
const (
	Files   = "files"   // from a person to the machines of a batch, in a slot of its own
	Index   = "index"   // one object beside Files, with a line for each of its objects: the SHA-256, a space, the link
	Fetched = "fetched" // from a machine, in the slot of its order
)

const (
	// FilesPiece is the size of each body of an archive except the last, in bytes.
	FilesPiece = 4 << 20
	// FilesLimit is how much of a slot's limit an archive can need, in bytes.
	FilesLimit = 2<<30 + 256<<20
)

// How long a transfer of files goes on without progress. A person is present at the upload, and can repeat it.
const (
	sendPatience    = 2 * time.Minute
	receivePatience = 15 * time.Minute
)

// ErrWrongFiles means that an object does not have the hash that the order names.
var ErrWrongFiles = errors.New("the depot has returned something that was not uploaded for this order")

func filesSlot(f *wire.OrderFiles) Slot { return SlotOf(f.Secret, "", "", time.Time{}) }

func sha256Hex(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

// persist repeats an attempt until it succeeds, the depot gives a final answer, or the patience has run out.
func persist(ctx context.Context, patience time.Duration, attempt func() error) error {
	pauses := backoff.Pauses{First: 250 * time.Millisecond, Limit: 30 * time.Second}
	var deadline time.Time
	for {
		err := attempt()
		refusal, refused := errors.AsType[*Refusal](err)
		passing := errors.Is(err, ErrUnreachable) || refused && refusal.Status >= 500 && refusal.Status != http.StatusInsufficientStorage
		if deadline.IsZero() {
			deadline = time.Now().Add(patience)
		}
		if !passing || time.Now().After(deadline) {
			return err
		}
		if err := pauses.Wait(ctx); err != nil {
			return err
		}
	}
}

// SendFiles uploads an archive, and returns what an order must say about it.
func SendFiles(ctx context.Context, room Reservation, route Route, archive io.Reader) (*wire.OrderFiles, error) {
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	files := &wire.OrderFiles{Secret: rand.Text(), Key: key.Secret().Reveal()}
	slot := filesSlot(files)
	grant, err := room.Grant(slot)
	if err != nil {
		return nil, err
	}
	s := fileSender{room: room, writer: NewWriter(&grant, route), readers: []string{key.Reader()}}
	defer s.writer.Close()

	var index []byte
	whole := sha256.New()
	piece := make([]byte, FilesPiece)
	for number, last := 0, false; !last; number++ {
		n, err := io.ReadFull(archive, piece)
		last = err == io.EOF || err == io.ErrUnexpectedEOF
		if err != nil && !last {
			return nil, err
		}
		whole.Write(piece[:n])
		files.SizeBytes += int64(n)
		link, digest, err := s.send(ctx, Object{slot, Files, number}, piece[:n], last)
		if err != nil {
			return nil, err
		}
		index = fmt.Appendf(index, "%s %s\n", digest, link)
	}
	files.SHA256 = hex.EncodeToString(whole.Sum(nil))
	files.Index, files.IndexSHA256, err = s.send(ctx, Object{slot, Index, 0}, index, true)
	return files, err
}

type fileSender struct {
	room    Reservation
	writer  *Writer
	readers []string
}

func (s fileSender) send(ctx context.Context, o Object, body []byte, last bool) (link, digest string, err error) {
	data, err := o.Seal(s.readers, body, last)
	if err != nil {
		return "", "", err
	}
	if err := persist(ctx, sendPatience, func() error { return s.writer.Put(ctx, o, data) }); err != nil {
		return "", "", err
	}
	link, err = s.room.Link(o)
	return link, sha256Hex(data), err
}

// ReceiveFiles returns the archive that SendFiles has uploaded. The reader returns only bytes that the order's signer
// sent. It continues after a lost connection. follow() is Client.Follow.
func ReceiveFiles(ctx context.Context, follow func(context.Context, string) ([]byte, error), files *wire.OrderFiles) (io.Reader, error) {
	key, err := ParseKey(secret.Of(files.Key))
	if err != nil {
		return nil, err
	}
	receive := func(o Object, link, digest string) (body []byte, last bool, err error) {
		var data []byte
		err = persist(ctx, receivePatience, func() (err error) {
			data, err = follow(ctx, link)
			return err
		})
		if err != nil {
			return nil, false, err
		}
		if sha256Hex(data) != digest {
			return nil, false, ErrWrongFiles
		}
		return o.Open(key, data)
	}
	slot := filesSlot(files)
	index, _, err := receive(Object{slot, Index, 0}, files.Index, files.IndexSHA256)
	if err != nil {
		return nil, err
	}
	next := Object{slot, Files, 0}
	return Concatenate(func() ([]byte, bool, error) {
		var line []byte
		line, index, _ = bytes.Cut(index, []byte("\n"))
		digest, link, _ := strings.Cut(string(line), " ")
		body, last, err := receive(next, link, digest)
		next.Number++
		return body, last, err
	}), nil
}

// Concatenate returns a reader for the bodies of a stream. next() returns them in sequence.
func Concatenate(next func() (body []byte, last bool, err error)) io.Reader {
	return &concatenation{next: next}
}

type concatenation struct {
	next func() ([]byte, bool, error)
	body []byte
	err  error // returned after the body
}

func (c *concatenation) Read(p []byte) (int, error) {
	for len(c.body) == 0 {
		if c.err != nil {
			return 0, c.err
		}
		var last bool
		c.body = nil // frees the previous body during the download
		c.body, last, c.err = c.next()
		if last && c.err == nil {
			c.err = io.EOF
		}
	}
	n := copy(p, c.body)
	c.body = c.body[n:]
	return n, nil
}
