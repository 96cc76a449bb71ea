package wire

import (
	"strconv"
	"strings"
)

// A batch with the ID "patch.fix2" is a correction of the batches "patch" and "patch.fix1". Its success on a machine
// resolves their failures there.
const correctionSuffix = ".fix"

// maxCorrectionStemLen leaves room for the suffix and the number in an ID of 64 bytes.
const maxCorrectionStemLen = 64 - len(correctionSuffix) - 5

// SplitCorrectionID returns the part of an ID that a batch shares with its corrections, and the number of the correction, or 0.
func SplitCorrectionID(batch string) (stem string, number int) {
	if before, digits, found := strings.CutLast(batch, correctionSuffix); found && before != "" {
		if n, err := strconv.ParseUint(digits, 10, 16); err == nil {
			batch, number = before, int(n)
		}
	}
	return batch[:min(len(batch), maxCorrectionStemLen)], number
}

// NextCorrectionID returns the ID for a batch that corrects this one.
func NextCorrectionID(batch string) string {
	stem, number := SplitCorrectionID(batch)
	return stem + correctionSuffix + strconv.Itoa(number+1)
}

// IsCorrectionOf reports whether one batch is a correction of another.
func IsCorrectionOf(later, earlier string) bool {
	laterStem, laterNumber := SplitCorrectionID(later)
	stem, number := SplitCorrectionID(earlier)
	return laterStem == stem && laterNumber > number
}
