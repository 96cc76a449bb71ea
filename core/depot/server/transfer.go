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
	// idleTimeout is how long a request goes on without progress. It is long, because a client notices a hang by itself,
	// and because a write returns only when much of the kernel's buffer is free.
	idleTimeout = 10 * time.Minute
	// progressInterval is the shortest time between two signs that an upload makes progress.
	progressInterval = 5 * time.Second
)

var errCutOff = refusal{http.StatusRequestTimeout, "the upload was interrupted"}

// idleDeadline moves the deadlines of a request ahead for as long as it makes progress.
type idleDeadline struct {
	controller  *http.ResponseController
	interrupted atomic.Bool
}

func newIdleDeadline(w http.ResponseWriter) *idleDeadline {
	return &idleDeadline{controller: http.NewResponseController(w)}
}

func (d *idleDeadline) extend() {
	deadline := time.Now().Add(idleTimeout)
	d.controller.SetReadDeadline(deadline)
	d.controller.SetWriteDeadline(deadline)
	if d.interrupted.Load() {
		d.interrupt()
	}
}

// interrupt makes the current and all later reads from the connection fail. It is safe for concurrent use.
func (d *idleDeadline) interrupt() {
	d.interrupted.Store(true)
	d.controller.SetReadDeadline(time.Now())
}

// downloadReader is an object that is being sent.
type downloadReader struct {
	io.ReadSeeker
	*idleDeadline
}

func (r downloadReader) Read(p []byte) (int, error) {
	r.extend()
	return r.ReadSeeker.Read(p)
}

// uploadReader is the body of an upload.
type uploadReader struct {
	body io.Reader
	*idleDeadline
}

func (r uploadReader) Read(p []byte) (int, error) {
	r.extend()
	n, err := r.body.Read(p)
	if err != nil && err != io.EOF {
		err = errCutOff
	}
	return n, err
}

// uploadDestination is where an upload that can be continued goes.
type uploadDestination struct {
	uploadKey, object string // identify the upload; a key has one at a time (see uploadKeyFor)
	openExisting      func() (io.Closer, error)
	store             func(body io.Reader, size int64) error // returns the answer for the writer
}

// A destinationFunc authorizes a request for an upload, and returns its destination.
type destinationFunc func(*http.Request) (uploadDestination, error)

// uploadKeyFor returns where an object's unfinished upload is kept. Each piece of an archive has its own.
func uploadKeyFor(slot, object string) string {
	if strings.HasPrefix(object, depot.StreamFiles+".") || isFetchedObject(object) {
		return slot + "." + object
	}
	return slot
}

// authorizeSlotUpload returns the destination of a request for depot.PathUploads.
func (s *Server) authorizeSlotUpload(r *http.Request) (uploadDestination, error) {
	name := objectNamePattern.FindStringSubmatch(r.PathValue("name"))
	if name == nil {
		return uploadDestination{}, errNotValid
	}

	slot, object := name[1], name[2]
	terms, err := s.authorizeReservationToken(r, slot)
	if err == nil {
		err = s.claimSlotForUpload(slot, object, terms.SignerFingerprint)
	}
	return uploadDestination{
		uploadKey:    uploadKeyFor(slot, object),
		object:       object,
		openExisting: func() (io.Closer, error) { return s.slotStore.open(slot, object, s.now()) },
		store: func(body io.Reader, size int64) error {
			return s.putInSlot(slot, object, terms, body, size)
		},
	}, err
}

// acquireUpload authorizes a request, and holds its upload.
func (s *Server) acquireUpload(r *http.Request, locate destinationFunc, interrupt func()) (*partialUpload, uploadDestination, error) {
	mac := r.Header.Get(depot.HeaderUploadMAC)
	if len(mac) != 64 {
		return nil, uploadDestination{}, errNotValid
	}

	to, err := locate(r)
	if err != nil {
		return nil, to, err
	}

	u, err := s.partialUploads.takeOver(r.Context(), to.uploadKey, to.object, mac, interrupt)
	if err != nil {
		return nil, to, errCutOff
	}

	return u, to, nil
}

// uploadHandler returns the handler that says where an upload continues (GET), and receives its rest (PUT).
func (s *Server) uploadHandler(locate destinationFunc) http.Handler {
	return s.withErrorResponse(func(w http.ResponseWriter, r *http.Request) error {
		if r.Method == http.MethodPut {
			return s.resumeUpload(w, r, locate)
		}
		return s.serveUploadOffset(w, r, locate)
	})
}

func (s *Server) serveUploadOffset(w http.ResponseWriter, r *http.Request, locate destinationFunc) error {
	u, to, err := s.acquireUpload(r, locate, func() {})
	if err != nil {
		return err
	}

	answer := strconv.FormatInt(u.receivedBytes, 10)
	if file, err := to.openExisting(); err == nil {
		file.Close()
		answer = depot.TextStored
	}

	s.partialUploads.release(u, answer != depot.TextStored)
	io.WriteString(w, answer)
	return nil
}

func (s *Server) resumeUpload(w http.ResponseWriter, r *http.Request, locate destinationFunc) (err error) {
	t := newIdleDeadline(w)
	u, to, err := s.acquireUpload(r, locate, t.interrupt)
	if err != nil {
		return err
	}

	object := &spoolReader{objectSize: u.receivedBytes + r.ContentLength, copyMu: &s.partialUploads.copyMu}
	s.slotStore.spooledBytes.Add(u.receivedBytes)
	defer func() {
		object.releaseCopyMu()
		s.slotStore.spooledBytes.Add(-u.receivedBytes)
		s.partialUploads.release(u, err != nil && !object.isUnresumable)
	}()

	if r.Header.Get(depot.HeaderOffset) != strconv.FormatInt(u.receivedBytes, 10) { // the writer asks again
		return refusal{http.StatusServiceUnavailable, fmt.Sprintf("the upload must resume at byte %d", u.receivedBytes)}
	}
	if r.ContentLength < 0 || r.ContentLength > depot.MaxObjectBytes-u.receivedBytes {
		return errTooLarge
	}

	file, err := os.OpenFile(s.partialUploads.path(u), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()

	rest := &uploadAppender{uploads: s.partialUploads, upload: u, spooledBytes: &s.slotStore.spooledBytes, file: file, response: w, progressSentAt: time.Now()}
	object.file = file
	object.receiveRest = func() error {
		_, err := io.CopyN(rest, uploadReader{r.Body, t}, r.ContentLength)
		return err
	}

	return to.store(object, object.objectSize)
}

// uploadAppender adds bytes to an upload, and shows the client that they arrive.
type uploadAppender struct {
	uploads        *partialUploads
	upload         *partialUpload
	spooledBytes   *atomic.Int64
	file           *os.File
	response       http.ResponseWriter
	progressSentAt time.Time
}

func (a *uploadAppender) Write(p []byte) (int, error) {
	n, err := a.file.WriteAt(p, a.upload.receivedBytes)
	a.uploads.recordAppend(a.upload, n)
	a.spooledBytes.Add(int64(n))
	if time.Since(a.progressSentAt) >= progressInterval {
		a.progressSentAt = time.Now()
		a.response.WriteHeader(http.StatusProcessing)
	}
	return n, err
}
