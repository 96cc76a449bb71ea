package server

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/depot"
)

const (
	// silentFor is how long a request goes on without progress. It is long, because a client notices a hang by itself,
	// and because a write returns only when much of the kernel's buffer is free.
	silentFor = 10 * time.Minute
	// progressInterval is the shortest time between two signs that an upload makes progress.
	progressInterval = 5 * time.Second
)

var errCutOff = refusal{http.StatusRequestTimeout, "the upload was interrupted"}

// transfer moves the deadlines of a request ahead for as long as it makes progress.
type transfer struct {
	control     *http.ResponseController
	interrupted atomic.Bool
}

func newTransfer(w http.ResponseWriter) *transfer {
	return &transfer{control: http.NewResponseController(w)}
}

func (t *transfer) extend() {
	deadline := time.Now().Add(silentFor)
	t.control.SetReadDeadline(deadline)
	t.control.SetWriteDeadline(deadline)
	if t.interrupted.Load() {
		t.interrupt()
	}
}

// interrupt makes the current and all later reads from the connection fail. It is safe for concurrent use.
func (t *transfer) interrupt() {
	t.interrupted.Store(true)
	t.control.SetReadDeadline(time.Now())
}

// outgoing is an object that is being sent.
type outgoing struct {
	io.ReadSeeker
	*transfer
}

func (o outgoing) Read(p []byte) (int, error) {
	o.extend()
	return o.ReadSeeker.Read(p)
}

// incoming is the body of an upload.
type incoming struct {
	body io.Reader
	*transfer
}

func (i incoming) Read(p []byte) (int, error) {
	i.extend()
	n, err := i.body.Read(p)
	if err != nil && err != io.EOF {
		err = errCutOff
	}
	return n, err
}

// destination is where an upload that can be continued goes.
type destination struct {
	slot, object string // identify the upload; a slot has one at a time
	open         func() (io.Closer, error)
	store        func(body io.Reader, size int64) error // returns the answer for the writer
}

// A locator authorizes a request for an upload, and returns its destination.
type locator func(*http.Request) (destination, error)

// uploadSlot returns where an object's unfinished upload is kept. See depot.HeaderSideBySide.
func uploadSlot(slot, object string) string {
	if strings.HasPrefix(object, depot.Files+".") {
		return slot + "." + object
	}
	return slot
}

// inSlot returns the destination of a request for depot.PathUploads.
func (s *Server) inSlot(r *http.Request) (destination, error) {
	name := objectName.FindStringSubmatch(r.PathValue("name"))
	if name == nil {
		return destination{}, errNotValid
	}

	slot, object := name[1], name[2]
	terms, err := s.authorize(r, slot)
	return destination{
		slot:   uploadSlot(slot, object),
		object: object,
		open:   func() (io.Closer, error) { return s.store.open(slot, object, s.now()) },
		store: func(body io.Reader, size int64) error {
			return s.putInSlot(slot, object, terms, body, size)
		},
	}, err
}

// holdUpload authorizes a request, and holds its upload.
func (s *Server) holdUpload(r *http.Request, locate locator, interrupt func()) (*upload, destination, error) {
	mac := r.Header.Get(depot.HeaderUpload)
	if len(mac) != 64 {
		return nil, destination{}, errNotValid
	}

	to, err := locate(r)
	if err != nil {
		return nil, to, err
	}

	u, err := s.uploads.hold(r.Context(), to.slot, to.object, mac, interrupt)
	if err != nil {
		return nil, to, errCutOff
	}

	return u, to, nil
}

// uploading returns the handler that says where an upload continues (GET), and receives its rest (PUT).
func (s *Server) uploading(locate locator) http.Handler {
	return s.handle(func(w http.ResponseWriter, r *http.Request) error {
		if r.Method == http.MethodPut {
			return s.putUpload(w, r, locate)
		}
		return s.getUpload(w, r, locate)
	})
}

func (s *Server) getUpload(w http.ResponseWriter, r *http.Request, locate locator) error {
	u, to, err := s.holdUpload(r, locate, func() {})
	if err != nil {
		return err
	}

	answer := strconv.FormatInt(u.size, 10)
	if file, err := to.open(); err == nil {
		file.Close()
		answer = depot.TextStored
	}

	s.uploads.release(u, answer != depot.TextStored)
	w.Header().Set(depot.HeaderSideBySide, "1")
	io.WriteString(w, answer)
	return nil
}

func (s *Server) putUpload(w http.ResponseWriter, r *http.Request, locate locator) (err error) {
	t := newTransfer(w)
	u, to, err := s.holdUpload(r, locate, t.interrupt)
	if err != nil {
		return err
	}

	object := &spool{size: u.size + r.ContentLength, turn: &s.uploads.copying}
	s.store.spooled.Add(u.size)
	defer func() {
		object.endTurn()
		s.store.spooled.Add(-u.size)
		s.uploads.release(u, err != nil && !object.isSpent)
	}()

	if r.Header.Get(depot.HeaderOffset) != strconv.FormatInt(u.size, 10) { // the writer asks again
		return refusal{http.StatusServiceUnavailable, fmt.Sprintf("the upload must resume at byte %d", u.size)}
	}
	if r.ContentLength < 0 || r.ContentLength > depot.MaxObject-u.size {
		return errTooLarge
	}

	file, err := os.OpenFile(s.uploads.path(u), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()

	rest := &appender{uploads: s.uploads, upload: u, spooled: &s.store.spooled, file: file, client: w, signed: time.Now()}
	object.file = file
	object.receive = func() error {
		_, err := io.CopyN(rest, incoming{r.Body, t}, r.ContentLength)
		return err
	}

	return to.store(object, object.size)
}

// appender adds bytes to an upload, and shows the client that they arrive.
type appender struct {
	uploads *uploads
	upload  *upload
	spooled *atomic.Int64
	file    *os.File
	client  http.ResponseWriter
	signed  time.Time
}

func (a *appender) Write(p []byte) (int, error) {
	n, err := a.file.WriteAt(p, a.upload.size)
	a.uploads.grow(a.upload, n)
	a.spooled.Add(int64(n))
	if time.Since(a.signed) >= progressInterval {
		a.signed = time.Now()
		a.client.WriteHeader(http.StatusProcessing)
	}
	return n, err
}
