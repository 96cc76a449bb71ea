package planeclient

import (
	"compress/gzip"
	"io"
)

// gzipBody decompresses a response, so all limits count its unpacked size.
type gzipBody struct {
	io.ReadCloser
	unpacked *gzip.Reader // nil before the first read
}

func (b *gzipBody) Read(p []byte) (_ int, err error) {
	if b.unpacked == nil {
		if b.unpacked, err = gzip.NewReader(b.ReadCloser); err != nil {
			return 0, err
		}
	}
	return b.unpacked.Read(p)
}
