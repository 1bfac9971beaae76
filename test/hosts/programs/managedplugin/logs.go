package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log"
	"os"

	"google.golang.org/protobuf/encoding/protowire"
)

// serveLogs appends each line to the file that the log option file names, as "VERSION TOKEN HOST STREAM LINE".
func serveLogs(host string) {
	version, _ := os.ReadFile("/version")
	prefix := fmt.Sprintf("%s %s %s", version, os.Getenv("TOKEN"), host)
	handle("LogDriver.StartLogging", func(r request) (any, error) {
		if r.Info.Config["file"] == "" {
			return nil, errors.New("the option file is required by " + r.Info.ContainerName)
		}
		out, err := os.OpenFile("/shared/"+r.Info.Config["file"], os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
		if err != nil {
			return nil, err
		}
		fifo, err := os.Open(r.File)
		if err == nil {
			go copyRecords(out, fifo, prefix)
		}
		return struct{}{}, err
	})
	handle("LogDriver.StopLogging", func(request) (any, error) { return struct{}{}, nil })
}

func copyRecords(out, fifo *os.File, prefix string) {
	defer out.Close()
	defer fifo.Close()
	for {
		var size uint32
		if binary.Read(fifo, binary.BigEndian, &size) != nil {
			return
		}
		record := make([]byte, size)
		if _, err := io.ReadFull(fifo, record); err != nil {
			return
		}
		texts := map[protowire.Number]string{}
		for len(record) > 0 {
			number, typ, n := protowire.ConsumeField(record)
			if n < 0 {
				log.Fatal(protowire.ParseError(n))
			}
			if typ == protowire.BytesType {
				texts[number], _ = protowire.ConsumeString(record[1:])
			}
			record = record[n:]
		}
		fmt.Fprintln(out, prefix, texts[1], texts[3])
	}
}
