package filecopy

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"time"
)

// agentd links no Zstandard, which would cost memory while it is idle, so it runs its codecs in child processes. Requests
// and responses have the same form: u32 size, u32 length, and that many bytes. In a request, the size is the plain size of
// the segment to decompress, or 0 to compress. The child exits after any error.

// CodecVerb is the argument with which fleet-plugins runs ServeCodec.
const CodecVerb = "copy-codec"

// codecProcess is a Codec in a child process.
type codecProcess struct {
	cmd       *exec.Cmd
	requests  io.Writer
	responses io.Reader
	buf       []byte
}

// StartCodec runs a program with CodecVerb, and returns the Codec that it serves.
func StartCodec(program string) (Codec, error) {
	cmd := exec.Command(program, CodecVerb)
	cmd.Env = []string{}
	requests, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	responses, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return &codecProcess{cmd: cmd, requests: requests, responses: responses, buf: make([]byte, MaxCompressedSegment)}, nil
}

func (p *codecProcess) Compress(plain []byte) ([]byte, error) { return p.call(0, plain) }

func (p *codecProcess) Decompress(compressed []byte, size int) ([]byte, error) {
	return p.call(size, compressed)
}

func (p *codecProcess) call(size int, data []byte) (result []byte, err error) {
	deadline := time.AfterFunc(stallTimeout, func() { p.cmd.Process.Kill() })
	defer deadline.Stop()
	if err = writeCodecMessage(p.requests, size, data); err == nil {
		_, result, err = readCodecMessage(p.responses, p.buf)
	}
	if err != nil {
		return nil, fmt.Errorf("compression helper failed: %w", err)
	}
	return result, nil
}

func (p *codecProcess) Close() {
	p.cmd.Process.Kill()
	p.cmd.Wait()
}

// ServeCodec answers the requests of StartCodec until they end.
func ServeCodec(codec Codec, requests io.Reader, responses io.Writer) error {
	buf := make([]byte, MaxCompressedSegment)
	for {
		size, data, err := readCodecMessage(requests, buf)
		switch {
		case err == io.EOF:
			return nil
		case err != nil:
		case size == 0:
			data, err = codec.Compress(data)
		default:
			data, err = codec.Decompress(data, size)
		}
		if err == nil {
			err = writeCodecMessage(responses, 0, data)
		}
		if err != nil {
			return err
		}
	}
}

func writeCodecMessage(w io.Writer, size int, data []byte) error {
	if _, err := w.Write(u32(u32(nil, uint32(size)), uint32(len(data)))); err != nil {
		return err
	}
	_, err := w.Write(data)
	return err
}

func readCodecMessage(r io.Reader, buf []byte) (int, []byte, error) {
	var header [8]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return 0, nil, err
	}
	size, length := binary.BigEndian.Uint32(header[:]), binary.BigEndian.Uint32(header[4:])
	if size > MaxSegment || length > MaxCompressedSegment {
		return 0, nil, errors.New("message is too long")
	}
	_, err := io.ReadFull(r, buf[:length])
	return int(size), buf[:length], err
}
