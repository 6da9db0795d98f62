#!/bin/sh
# A CGI program that saves a number without syncing it, or lists those that it has.
case $PATH_INFO in
/save/*) printf '\n%s\n' "${PATH_INFO#/save/}" >>/data/saved || exit ;;
esac
printf 'Content-Type: text/plain\r\n\r\n'
case $PATH_INFO in
/saved/*) cat /data/saved ;;
esac
