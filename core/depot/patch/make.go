package patch

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"slices"

	"github.com/klauspost/compress/zstd"

	"fleet.example/fleet/core/depot/filearchive"
)

const (
	// blockSize is the unit in which Make compares two files at the same position.
	blockSize    = 4 << 10
	tarBlockSize = 512
)

// ErrTooDifferent means that a patch would have more than half the size of its archive.
var ErrTooDifferent = errors.New("a patch would save less than half of the download")

// Make writes the patch that turns the base into the target. The base can be empty.
func Make(ctx context.Context, patch io.Writer, base, target *io.SectionReader) error {
	baseEntries, err := entriesOf(base)
	if err != nil {
		return err
	}

	entries, err := entriesOf(target)
	if err != nil {
		return err
	}

	byPath := matchBaseEntries(baseEntries, entries)
	level := zstd.SpeedBestCompression
	if base.Size() == 0 { // all bytes are new, and the best level would take five times as long
		level = zstd.SpeedBetterCompression
	}

	m := &patchWriter{patch: patch, base: base, target: target, remainingPatchBudget: target.Size() / 2,
		baseBuf: make([]byte, maxLiteralBytes), targetBuf: make([]byte, maxLiteralBytes), dictionary: make([]byte, maxDictionary)}
	m.encoder, err = zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(level), zstd.WithWindowSize(zstdWindow))
	if err != nil {
		return err
	}

	for _, e := range entries {
		if err := m.diffEntry(ctx, byPath[e.path], e.span); err != nil {
			return err
		}
	}

	return m.writePiece()
}

// tarEntry is the range of one path in an archive, with its header and padding.
type tarEntry struct {
	path string
	span
}

// entriesOf returns entries that cover the whole archive. The last entry is the end marker, and has no path.
func entriesOf(archive *io.SectionReader) (entries []tarEntry, _ error) {
	source := io.NewSectionReader(archive, 0, archive.Size())
	reader := tar.NewReader(source)
	var start int64
	for len(entries) <= filearchive.MaxEntries {
		h, err := reader.Next()
		if err == io.EOF {
			return append(entries, tarEntry{span: span{start, max(archive.Size()-start, 0)}}), nil
		}
		if err != nil {
			return nil, err
		}

		content, _ := source.Seek(0, io.SeekCurrent) // cannot fail
		if h.Size < 0 || h.Size > archive.Size()-content || content < start {
			return nil, tar.ErrHeader
		}

		end := content + (h.Size+tarBlockSize-1)/tarBlockSize*tarBlockSize
		entries = append(entries, tarEntry{h.Name, span{start, end - start}})
		start = end
	}

	return nil, filearchive.ErrTooLarge
}

// slice returns what a span has between two positions, which count from its start.
func (s span) slice(from, to int64) span {
	from = min(max(from, 0), s.Length)
	return span{s.Offset + from, min(to, s.Length) - from}
}

func (s span) readerIn(archive io.ReaderAt) *io.SectionReader {
	return io.NewSectionReader(archive, s.Offset, s.Length)
}

// patchWriter collects one piece at a time.
type patchWriter struct {
	patch                io.Writer
	base, target         io.ReaderAt
	remainingPatchBudget int64 // how many more bytes the patch may have
	encoder              *zstd.Encoder

	steps, dictionaryWindows []span
	windowBytes              int64
	literalBytes             []byte

	baseBuf, targetBuf, dictionary []byte // buffers
}

// diffEntry describes one entry of the target. "old" is empty if the base does not contain its path.
func (w *patchWriter) diffEntry(ctx context.Context, old, current span) error {
	stretches, err := findShiftedRanges(ctx, old.readerIn(w.base), current.readerIn(w.target))
	if err != nil {
		return err
	}

	for _, s := range stretches {
		for at := s.from; at < s.to; at += maxLiteralBytes {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := w.diffRange(old, current.slice(at, min(at+maxLiteralBytes, s.to)), at+s.shiftToBase); err != nil {
				return err
			}
		}
	}
	return nil
}

// diffRange describes up to maxLiteralBytes bytes of the target, by comparing them with the old entry from position "at".
func (w *patchWriter) diffRange(old, part span, at int64) error {
	opposite := old.slice(at, at+part.Length)
	before, err := readSpan(w.baseBuf, w.base, opposite)
	if err != nil {
		return err
	}

	after, err := readSpan(w.targetBuf, w.target, part)
	if err != nil {
		return err
	}

	var window span
	changed := 0
	if !bytes.Equal(before, after) {
		window = old.slice(at-windowMargin, at+int64(len(after))+windowMargin)
		changed = len(after)
	}

	if !w.pieceHasRoom(changed, window) {
		if err := w.writePiece(); err != nil {
			return err
		}
	}

	if window.Length > 0 {
		w.dictionaryWindows = append(w.dictionaryWindows, window)
		w.windowBytes += window.Length
	}

	w.diffBlocks(before, after, opposite.Offset)
	return nil
}

func readSpan(buffer []byte, archive io.ReaderAt, s span) ([]byte, error) {
	_, err := io.ReadFull(s.readerIn(archive), buffer[:s.Length])
	return buffer[:s.Length], err
}

func (w *patchWriter) pieceHasRoom(newBytes int, window span) bool {
	bytesFit := len(w.literalBytes)+newBytes <= maxLiteralBytes && w.windowBytes+window.Length <= maxDictionary
	spansFit := len(w.steps)+maxLiteralBytes/blockSize <= maxSpans && len(w.dictionaryWindows) < maxSpans
	return bytesFit && spansFit
}

// diffBlocks takes each unchanged block from the base, where "before" begins at the offset.
func (w *patchWriter) diffBlocks(before, after []byte, offset int64) {
	for block := range slices.Chunk(after, blockSize) {
		step := span{offset, int64(len(block))}
		if !bytes.HasPrefix(before, block) {
			step.Offset = literalOffset
			w.literalBytes = append(w.literalBytes, block...)
		}
		w.addStep(step)
		before = before[min(len(block), len(before)):]
		offset += step.Length
	}
}

func (w *patchWriter) addStep(step span) {
	if len(w.steps) > 0 {
		last := &w.steps[len(w.steps)-1]
		bothNew := last.Offset == literalOffset && step.Offset == literalOffset
		adjacent := last.Offset != literalOffset && last.end() == step.Offset
		if bothNew || adjacent {
			last.Length += step.Length
			return
		}
	}
	w.steps = append(w.steps, step)
}

func (w *patchWriter) writePiece() error {
	frame, err := w.compressLiterals()
	if err != nil {
		return err
	}

	var piece bytes.Buffer // a write to it cannot fail
	binary.Write(&piece, binary.BigEndian, pieceHeader{uint32(len(w.steps)), uint32(len(w.dictionaryWindows)), uint32(len(frame))})
	binary.Write(&piece, binary.BigEndian, slices.Concat(w.steps, w.dictionaryWindows))
	piece.Write(frame)

	w.remainingPatchBudget -= int64(piece.Len())
	if w.remainingPatchBudget < 0 {
		return ErrTooDifferent
	}

	w.steps = nil
	w.dictionaryWindows = nil
	w.windowBytes = 0
	w.literalBytes = w.literalBytes[:0]
	_, err = piece.WriteTo(w.patch)
	return err
}

// compressLiterals returns the frame of the piece.
func (w *patchWriter) compressLiterals() ([]byte, error) {
	dictionary, err := readDictionary(w.dictionary, w.base, w.dictionaryWindows)
	if err != nil || len(w.literalBytes) == 0 {
		return nil, err
	}

	var frame bytes.Buffer
	if err := w.encoder.ResetWithOptions(&frame, zstd.WithEncoderDictRaw(dictionaryID, dictionary)); err != nil {
		return nil, err
	}

	if _, err := w.encoder.Write(w.literalBytes); err != nil {
		return nil, err
	}

	err = w.encoder.Close()
	return frame.Bytes(), err
}
