// A program on client-go, with its default settings.
//
//	client operate   acts as an operator in the cluster of $KUBECONFIG, and prints each step that has worked
//	client record    prints objects of every kind as protobuf and as JSON
package main

import (
	"log"
	"os"
)

func main() {
	switch os.Args[len(os.Args)-1] {
	case "operate":
		operate()
	case "record":
		record()
	default:
		log.Fatal("usage: client operate|record")
	}
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
