package osservice

import "testing"

func TestOnlyHigherHardLimitsAreSet(t *testing.T) {
	const out = `Limit                     Soft Limit           Hard Limit           Units     
Max cpu time              60                   60                   seconds   
Max core file size        0                    unlimited            bytes     
Max processes             100                  200                  processes 
Max open files            65536                1048576              files     
Max locked memory         unlimited            unlimited            bytes     
Max realtime priority     95                   95                   
DefaultLimitCPU=infinity
DefaultLimitCPUSoft=infinity
DefaultLimitCORE=18446744073709551615
DefaultLimitCORESoft=0
DefaultLimitNOFILE=4096
DefaultLimitNOFILESoft=1024
DefaultLimitMEMLOCK=65536
DefaultLimitMEMLOCKSoft=65536
DefaultLimitRTPRIO=0
DefaultLimitRTPRIOSoft=0
`

	if got, want := raisedLimitSettings(out), "LimitNOFILE=1024:1048576\nLimitMEMLOCK=65536:infinity\nLimitRTPRIO=0:95\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
