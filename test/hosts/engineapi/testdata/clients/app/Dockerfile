FROM busybox
ARG V
RUN echo "version $V" > /version
CMD ["sh", "-c", "cat /version; exec sleep 1000"]
