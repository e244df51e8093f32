# The agent, the registrator and the `cmd:run` printer in one image: `make image` puts the binary beside this file.
FROM scratch
COPY root/ /
ENV PATH=/bin COREDISCOVER_CONFIG_DIR=/config COREDISCOVER_IN_IMAGE=1
VOLUME /data
EXPOSE 8300 8301 8301/udp 8500 8600 8600/udp 53 53/udp
ENTRYPOINT ["/bin/corediscover"]
