FROM python:3.11-slim
COPY libraries /
WORKDIR /app
COPY *.py version ./
EXPOSE 8000
CMD ["python", "servers.py"]
