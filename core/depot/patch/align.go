package patch

import (
	"bufio"
	"context"
	"hash/maphash"
	"io"
)

// A window reaches only windowMargin bytes to each side, so Make must follow content that has moved further within its file.
// It cuts both versions into chunks at points that depend only on the content, and looks up where each chunk used to be.
// A wrong guess makes the patch larger, but never incorrect.

const (
	minChunkBytes = 2 << 10
	maxChunkBytes = 64 << 10
	// boundaryBits makes a chunk end about 4 KiB after minChunkBytes.
	boundaryBits = 12
	// minMovedBytes is how many bytes must have moved together before the window follows them.
	minMovedBytes = 256 << 10
	// repeatedChunkOffset is the position of a chunk that occurs more than once, and so cannot show where content came from.
	repeatedChunkOffset = -1
)

// shiftedRange is a range of a file whose content was about shiftToBase bytes later in the file's old version.
type shiftedRange struct{ from, to, shiftToBase int64 }

func (s shiftedRange) isNearShift(shift int64) bool {
	return max(shift-s.shiftToBase, s.shiftToBase-shift) <= windowMargin/2
}

// findShiftedRanges divides the current version of a file into shifted ranges.
func findShiftedRanges(ctx context.Context, old, current *io.SectionReader) ([]shiftedRange, error) {
	stretches := []shiftedRange{{to: current.Size()}}
	if min(old.Size(), current.Size()) < minMovedBytes {
		return stretches, nil
	}

	seed := maphash.MakeSeed()
	positions := map[uint64]int64{}
	err := eachChunk(ctx, old, func(at int64, chunk []byte) {
		key := maphash.Bytes(seed, chunk)
		if _, seen := positions[key]; seen {
			at = repeatedChunkOffset
		}
		positions[key] = at
	})
	if err != nil {
		return nil, err
	}

	// Without evidence that content has moved, assume that it has not: a relinked program has few equal chunks.
	var supportedTo int64
	endUnsupported := func(at int64) {
		if last := &stretches[len(stretches)-1]; last.shiftToBase != 0 && at-supportedTo > minMovedBytes {
			last.to = supportedTo
			stretches = append(stretches, shiftedRange{from: supportedTo, to: current.Size()})
		}
	}

	var candidate shiftedRange
	moved := 0 // bytes that support the candidate
	err = eachChunk(ctx, current, func(at int64, chunk []byte) {
		was, found := positions[maphash.Bytes(seed, chunk)]
		if !found || was == repeatedChunkOffset {
			return
		}

		endUnsupported(at)
		last := &stretches[len(stretches)-1]
		switch shift := was - at; {
		case last.isNearShift(shift):
			moved = 0
		case moved > 0 && candidate.isNearShift(shift):
			moved += len(chunk)
		default:
			candidate = shiftedRange{from: at, to: current.Size(), shiftToBase: shift}
			moved = len(chunk)
		}

		if moved >= minMovedBytes {
			last.to = candidate.from
			stretches = append(stretches, candidate)
			moved = 0
		}
		if moved == 0 {
			supportedTo = at + int64(len(chunk))
		}
	})

	endUnsupported(current.Size())
	return stretches, err
}

func eachChunk(ctx context.Context, file io.Reader, visit func(at int64, chunk []byte)) error {
	reader := bufio.NewReaderSize(file, 4*maxChunkBytes)
	for at := int64(0); ctx.Err() == nil; {
		data, err := reader.Peek(maxChunkBytes)
		if err != nil && err != io.EOF {
			return err
		}
		if len(data) == 0 {
			return nil
		}

		n := nextChunkBoundary(data)
		visit(at, data[:n])
		reader.Discard(n) // cannot fail after Peek
		at += int64(n)
	}

	return ctx.Err()
}

// nextChunkBoundary returns the first point at which a rolling hash of the last 64 bytes starts with boundaryBits zeros.
func nextChunkBoundary(data []byte) int {
	const multiplier = 0x9e3779b97f4a7c16 // twice an odd number, so a byte leaves the hash after 64 steps
	var hash uint64
	for i := minChunkBytes; i < len(data); i++ {
		hash = (hash + uint64(data[i]) + 1) * multiplier
		if hash>>(64-boundaryBits) == 0 {
			return i + 1
		}
	}
	return len(data)
}
