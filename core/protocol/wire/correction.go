package wire

import (
	"strconv"
	"strings"
)

// A batch with the ID "patch.fix2" is a correction of the batches "patch" and "patch.fix1". Its success on a machine
// resolves their failures there.
const correctionMark = ".fix"

// maxCorrectedID leaves room for the mark and the number in an ID of 64 bytes.
const maxCorrectedID = 64 - len(correctionMark) - 5

// CorrectionOf returns the part of an ID that a batch shares with its corrections, and the number of the correction, or 0.
func CorrectionOf(batch string) (stem string, number int) {
	if at := strings.LastIndex(batch, correctionMark); at > 0 {
		if n, err := strconv.ParseUint(batch[at+len(correctionMark):], 10, 16); err == nil {
			batch, number = batch[:at], int(n)
		}
	}
	return batch[:min(len(batch), maxCorrectedID)], number
}

// NextCorrection returns the ID for a batch that corrects this one.
func NextCorrection(batch string) string {
	stem, number := CorrectionOf(batch)
	return stem + correctionMark + strconv.Itoa(number+1)
}

// Corrects reports whether one batch is a correction of another.
func Corrects(later, earlier string) bool {
	laterStem, laterNumber := CorrectionOf(later)
	stem, number := CorrectionOf(earlier)
	return laterStem == stem && laterNumber > number
}
