ARG BASE_IMAGE=busybox
FROM $BASE_IMAGE
COPY bin /usr/local/bin
COPY www /www
USER 65534
