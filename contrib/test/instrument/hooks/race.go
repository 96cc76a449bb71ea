//go:build race

package hooks

// void __sanitizer_set_report_path(const char *path);
import "C"

import "fleet.example/fleet/contrib/test/instrument"

func init() { C.__sanitizer_set_report_path(C.CString(instrument.VisibleDir() + "/race")) }
