package ssh

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"testing"
)

// countedConn reads from memory, and counts the reads.
type countedConn struct {
	net.Conn
	from  io.Reader
	reads int
}

func (c *countedConn) Read(b []byte) (int, error) {
	c.reads++
	return c.from.Read(b)
}

func TestReadBufferGrowsAndLosesNothing(t *testing.T) {
	sent := make([]byte, 8*bulkReadBufferSize)
	rand.NewChaCha8([32]byte{}).Read(sent)
	conn := &countedConn{from: bytes.NewReader(sent)}
	var got bytes.Buffer
	_, err := io.CopyBuffer(struct{ io.Writer }{&got}, newBufferedConn(conn), make([]byte, 4<<10))
	if err != nil || !bytes.Equal(got.Bytes(), sent) {
		t.Fatalf("got %d of %d bytes, or other bytes: %v", got.Len(), len(sent), err)
	}
	if conn.reads > 10 {
		t.Errorf("%d reads", conn.reads)
	}
}
