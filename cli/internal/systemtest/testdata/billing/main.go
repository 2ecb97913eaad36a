// Command billing is the tenant's module in TestBilling. It writes FILES empty files below DEPTH directories
// with names of 250 bytes: billing FILES DEPTH [PAUSE].
package main

import (
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"
)

func main() {
	files, _ := strconv.Atoi(os.Args[1])
	depth, _ := strconv.Atoi(os.Args[2])
	if len(os.Args) > 3 {
		pause, _ := time.ParseDuration(os.Args[3])
		time.Sleep(pause)
	}
	dir := "/out" + strings.Repeat("/"+strings.Repeat("d", 250), depth)
	if err := os.MkdirAll(dir, 0o777); err != nil {
		log.Fatal(err)
	}
	for i := range files {
		if err := os.WriteFile(fmt.Sprint(dir, "/", i), nil, 0o666); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println("written")
}
