package api

import (
	"bufio"
	"bytes"
	"encoding/json"
	"net/http"
	"sync"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/redact"
)

// arrayWriter is a JSON array that is being streamed to the client.
type arrayWriter struct {
	out          *bufio.Writer
	elementBuf   bytes.Buffer
	enc          *json.Encoder // writes to elementBuf
	bytesWritten int           // total size of the elements so far, in bytes
	nextCursor   string        // if set, sent as the "next" field after the array
}

func (w *arrayWriter) add(v any) error {
	w.elementBuf.Reset()
	if w.bytesWritten > 0 {
		w.elementBuf.WriteByte(',')
	}
	_, isMachine := v.(*wire.Machine)
	w.enc.SetEscapeHTML(!isMachine) // escapes would inflate facts and blockers
	if err := w.enc.Encode(v); err != nil {
		return err
	}
	n, err := w.out.Write(bytes.TrimSuffix(w.elementBuf.Bytes(), []byte("\n")))
	w.bytesWritten += n
	return err
}

var listBuffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, 64<<10) }}

// streamArray sends a document whose last field is an array, without holding the whole array in memory. head is the
// document with an empty array. The callback must call add once per element.
func (a *API) streamArray(c *call, head any, each func(add func(any) error) error) error {
	return a.streamWithArrayWriter(c, head, func(l *arrayWriter) error { return each(l.add) })
}

// streamWithArrayWriter is like streamArray, but gives the callback the writer itself.
func (a *API) streamWithArrayWriter(c *call, head any, fill func(*arrayWriter) error) error {
	start, err := json.Marshal(head)
	if err != nil {
		return err
	}

	c.setRollbackReceiptHeader()
	h := c.w.Header()
	h["Content-Type"] = jsonContentType
	h["Cache-Control"] = noStoreHeader
	out := listBuffers.Get().(*bufio.Writer)
	out.Reset(c.w)
	defer listBuffers.Put(out)
	defer out.Reset(nil)

	out.Write(start[:len(start)-len("]}")])
	l := &arrayWriter{out: out}
	l.enc = json.NewEncoder(&l.elementBuf)
	if err := fill(l); err != nil {
		if isStoreUnavailable(err) && out.Buffered() == len(start)-len("]}")+l.bytesWritten { // nothing was sent yet
			return err
		}
		// The HTTP status may already have been sent. The plane can then report the error only by ending the
		// answer early.
		if c.ctx().Err() == nil { // do not warn if the client has stopped reading, as in fleet ls | head
			a.Log.Warn("cannot send a complete list", "error", redact.Addresses(err.Error()))
		}
		panic(http.ErrAbortHandler) // so that the client notices that the list is incomplete
	}

	out.WriteByte(']')
	if l.nextCursor != "" {
		next, _ := json.Marshal(l.nextCursor) // marshaling a string cannot fail
		out.WriteString(`,"next":` + string(next))
	}

	out.WriteString("}\n")
	out.Flush()
	return nil
}
