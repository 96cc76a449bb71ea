package server

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// pair adds one end of a connection to the spares, and returns the other end.
func pair(p *sparePool) (far net.Conn) {
	near, far := net.Pipe()
	p.mu.Lock()
	p.openingCount++
	p.mu.Unlock()
	p.finishOpen(near, nil)
	return far
}

func TestClosedSpareIsNotUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p sparePool
		closed, talks, good := pair(&p), pair(&p), pair(&p)
		closed.Close()
		talks.Write([]byte("HTTP/1.1 408"))
		synctest.Wait()

		got := p.take()
		if got == nil {
			t.Fatal("the good one was not given out")
		}

		go good.Write([]byte("hello"))
		b := make([]byte, 5)
		if _, err := io.ReadFull(got, b); err != nil || string(b) != "hello" {
			t.Errorf(`reading the connection: got %q, error %v; want "hello"`, b, err)
		}

		if more := p.take(); more != nil {
			t.Error("one that had ended was given out")
		}

		got.Close()
		talks.Close()
		good.Close()
	})
}

func TestOldSpareIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p sparePool
		far := pair(&p)
		time.Sleep(maxSpareAge - time.Second)
		p.closeStale()
		if n := p.reserveMissing(); n != maxSpares-1 {
			t.Errorf("%d are wanted beside one that is good", n)
		}

		p.finishOpen(nil, errors.New("refused"))
		time.Sleep(2 * time.Second)
		p.closeStale()
		if _, err := far.Read(make([]byte, 1)); err == nil {
			t.Error("one that is too old was kept open")
		}

		if n := p.reserveMissing(); n != maxSpares {
			t.Errorf("%d are wanted when there is none", n)
		}

		p.close()
		near, late := net.Pipe()
		p.finishOpen(near, nil)
		if _, err := late.Read(make([]byte, 1)); err == nil {
			t.Error("one that came after the end was kept")
		}
	})
}

func TestSpareReadsAndCopiesEveryByte(t *testing.T) {
	want := bytes.Repeat([]byte("0123456789abcdef"), 10_000)
	for _, how := range []string{"WriteTo", "Read"} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			s := newSpareStream(near)
			go func() { far.Write(want); far.Close() }()

			var got bytes.Buffer
			if how == "WriteTo" {
				s.WriteTo(&got)
			} else {
				io.Copy(&got, struct{ io.Reader }{s})
			}

			if !bytes.Equal(got.Bytes(), want) {
				t.Errorf("%s: %d of %d bytes", how, got.Len(), len(want))
			}
			near.Close()
		})
	}
}
