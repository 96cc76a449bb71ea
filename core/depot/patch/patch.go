// Package patch describes an archive of package filearchive by its difference from an earlier archive, the base.
//
// # Format
//
// A patch is a sequence of pieces. All numbers are big-endian.
//
//	piece = header || steps || windows || frame
//
// Each step adds a range of the base to the result, or the next new bytes. The frame has the new bytes of all steps,
// compressed with Zstandard (RFC 8878). Its raw dictionary consists of the windows, which are the ranges of the base around
// the corresponding positions (see align.go) in the files with the same paths, or in their likely predecessors.
//
// # Invariants
//
//   - Each part of a piece has a limit, so the memory of Apply does not depend on its input.
//   - A patch proves nothing. The caller limits the size of the result, and compares its hash with a signed hash.
//
// The package must not know how a patch travels. agentd must not link it, because of the size of Zstandard.
package patch

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"

	"github.com/klauspost/compress/zstd"
)

// Limits of one piece.
const (
	maxLiteralBytes = 4 << 20 // bytes
	windowMargin    = 1 << 20 // how far a window reaches beyond its new bytes, on each side
	maxDictionary   = maxLiteralBytes + 2*windowMargin
	maxFrame        = maxLiteralBytes + 64<<10
	maxSpans        = 16 << 10 // of the steps, and of the windows
	// zstdWindow lets the last new byte refer to the first byte of the dictionary.
	zstdWindow = 16 << 20
)

const dictionaryID = 1

type pieceHeader struct{ StepCount, WindowCount, FrameBytes uint32 }

// span is a range of an archive. In a step, the offset can be literalOffset.
type span struct{ Offset, Length int64 }

const literalOffset = -1

func (s span) end() int64 { return s.Offset + s.Length }

var errDamaged = errors.New("the patch is damaged")

// Main applies the patch on stdin to the file "base", and returns the exit code.
func Main(base string, stdin io.Reader, stdout, stderr io.Writer) int {
	debug.SetGCPercent(5) // nearly all of the heap is buffers, and the default would let garbage double it
	file, err := os.Open(base)
	if err == nil {
		defer file.Close()
		err = Apply(stdout, file, stdin)
	}
	if err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}
	return 0
}

// Apply writes the archive that a patch describes.
func Apply(result io.Writer, base io.ReaderAt, patch io.Reader) error {
	a := &applier{base: base, patch: bufio.NewReader(patch), result: result, copyBuf: make([]byte, 64<<10),
		dictionary: make([]byte, maxDictionary), compressedFrame: make([]byte, maxFrame), literalBytes: make([]byte, maxFrame)}
	var err error
	a.decoder, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderMaxMemory(zstdWindow))
	if err != nil {
		return err
	}
	defer a.decoder.Close()

	for {
		if _, err := a.patch.Peek(1); err == io.EOF {
			return nil
		}
		if err := a.applyPiece(); err != nil {
			return err
		}
	}
}

// applier uses the same buffers for all pieces.
type applier struct {
	base    io.ReaderAt
	patch   *bufio.Reader
	result  io.Writer
	decoder *zstd.Decoder

	dictionary, compressedFrame, literalBytes, copyBuf []byte
}

func (a *applier) applyPiece() error {
	var h pieceHeader
	if err := binary.Read(a.patch, binary.BigEndian, &h); err != nil {
		return err
	}
	if h.StepCount > maxSpans || h.WindowCount > maxSpans || h.FrameBytes > maxFrame {
		return errDamaged
	}

	spans := make([]span, h.StepCount+h.WindowCount)
	if err := binary.Read(a.patch, binary.BigEndian, spans); err != nil {
		return err
	}

	added, err := a.decodeLiterals(h.FrameBytes, spans[h.StepCount:])
	if err != nil {
		return err
	}

	for _, step := range spans[:h.StepCount] {
		switch {
		case step.Length <= 0:
			err = errDamaged
		case step.Offset >= 0:
			err = a.copyFromBase(step)
		case step.Length > int64(len(added)):
			err = errDamaged
		default:
			_, err = a.result.Write(added[:step.Length])
			added = added[step.Length:]
		}
		if err != nil {
			return err
		}
	}

	return nil
}

// decodeLiterals returns the new bytes of a piece.
func (a *applier) decodeLiterals(size uint32, windows []span) ([]byte, error) {
	frame := a.compressedFrame[:size]
	if _, err := io.ReadFull(a.patch, frame); err != nil {
		return nil, err
	}

	dictionary, err := readDictionary(a.dictionary, a.base, windows)
	if err != nil {
		return nil, err
	}

	if err := a.decoder.ResetWithOptions(nil, zstd.WithDecoderDictRaw(dictionaryID, dictionary)); err != nil {
		return nil, err
	}

	return a.decoder.DecodeAll(frame, a.literalBytes[:0])
}

func (a *applier) copyFromBase(s span) error {
	for s.Length > 0 {
		part := a.copyBuf[:min(s.Length, int64(len(a.copyBuf)))]
		if _, err := a.base.ReadAt(part, s.Offset); err != nil {
			return fmt.Errorf("cannot read the base: %w", err)
		}
		if _, err := a.result.Write(part); err != nil {
			return err
		}
		s.Offset += int64(len(part))
		s.Length -= int64(len(part))
	}

	return nil
}

// readDictionary returns the dictionary of a piece, in the buffer.
func readDictionary(buffer []byte, base io.ReaderAt, windows []span) ([]byte, error) {
	rest := buffer
	for _, w := range windows {
		if w.Length <= 0 || w.Length > int64(len(rest)) {
			return nil, errDamaged
		}
		if _, err := base.ReadAt(rest[:w.Length], w.Offset); err != nil {
			return nil, fmt.Errorf("cannot read the base: %w", err)
		}
		rest = rest[w.Length:]
	}
	return buffer[:len(buffer)-len(rest)], nil
}
